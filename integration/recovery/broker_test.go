package recovery

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

// TestBrokerKeepsWhatCannotBeStored: while a database cannot store what
// arrives, nothing is acknowledged, and the broker has it all when the process
// stops; the next one handles it.
func TestBrokerKeepsWhatCannotBeStored(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		r := harness.NewRabbit(t)
		sender := harness.StartBus(t, harness.OpenSQLite(t, harness.SQLitePath(t)), nil, r.Options, harness.WithQuickRetry)
		var j harness.Journal
		var log harness.LogBuffer
		one := harness.NewBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), harness.WithLog(&log, 0))
		since := time.Now()
		harness.Must(t, testenv.Started(t.Context(), one))
		harness.Must(t, store.DB().Exec("ALTER TABLE cap_received RENAME TO away").Error)
		want := harness.PublishRange(t, sender, "t", 0, 100)
		testwait.Eventually(t, "storing fails", func() bool { return strings.Contains(log.String(), "cap_received") })
		time.Sleep(time.Second) // the outage goes on
		wantPacedLog(t, &log, 0, since, 100)
		harness.Must(t, one.Stop(context.WithoutCancel(t.Context())))
		testwait.Eventually(t, "the broker has all of them", func() bool { return r.Ready(t, r.Queue("g")) >= len(want) }) // some twice, if a confirm was lost
		harness.Must(t, store.DB().Exec("ALTER TABLE away RENAME TO cap_received").Error)
		harness.StartBus(t, store, nil, r.Clone(t).Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
		j.WaitExactly(t, store.DB(), want)
	})
}

// TestCutConnectionBreaksNoLaterSend: connections that break in the middle of whatever is
// on the wire, and a broker that is unavailable for a while, break no later send.
func TestCutConnectionBreaksNoLaterSend(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		r := harness.NewRabbit(t)
		var j harness.Journal
		bus := harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
		var want []string
		for round := range 6 {
			want = append(want, harness.PublishRange(t, bus, "t", 100*round, 100*round+100)...)
			time.Sleep(time.Duration(rand.IntN(40)) * time.Millisecond) //nolint:gosec // the moment of the cut
			r.ResetNetwork(round%3 != 2)
		}
		time.Sleep(time.Second) // how long the last outage lasts
		r.ResetNetwork(true)
		begun := time.Now()
		j.Wait(t, len(want))
		harness.WaitIdle(t, store.DB())
		t.Logf("all was done %s after the outage", time.Since(begun))
		j.Exactly(t, want)
		if bad := harness.Strings(t, store.DB(), "SELECT last_error FROM cap_published WHERE retries > 0"); len(bad) > 0 {
			t.Errorf("an outage was counted as an attempt of %d messages: %q", len(bad), bad[0])
		}
	})
}

// TestBrokerRestartLosesNoSentMessage: a broker that restarts in the middle of bursts loses
// nothing of what counts as sent.
func TestBrokerRestartLosesNoSentMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	broker := testenv.StartRabbitMQ(t)
	type side struct {
		store *gormstore.Store

		bus  *cap.Bus
		j    harness.Journal
		want []string
	}
	var sides []*side
	for _, kind := range []string{"postgres", "mariadb"} {
		s := &side{store: harness.NewStore(t, kind)}
		r := harness.NewRabbitAt(t, broker.DSN)
		s.bus = harness.StartBus(t, s.store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", s.j.Handle)))
		sides = append(sides, s)
	}
	for round := range 2 {
		for _, s := range sides {
			s.want = append(s.want, harness.PublishRange(t, s.bus, "t", 300*round, 300*round+300)...)
		}
		harness.Must(t, broker.Restart(t.Context()))
	}
	for _, s := range sides {
		s.j.Wait(t, len(s.want))
		harness.WaitIdle(t, s.store.DB())
		s.j.Exactly(t, s.want)
	}
}

// TestDeletedTopologyIsDeclaredAgain: somebody deletes the queue, the
// exchange or the binding, or the broker has lost all of them. They come back by
// themselves, and what is published then arrives.
func TestDeletedTopologyIsDeclaredAgain(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	r := harness.NewRabbit(t)
	var j harness.Journal
	store := harness.NewStore(t, "postgres")
	bus := harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), harness.WithQuickRetry)
	queue := func(ch *amqp091.Channel) error {
		_, err := ch.QueueDelete(r.Queue("g"), false, false, false)
		return err
	}
	exchange := func(ch *amqp091.Channel) error { return ch.ExchangeDelete(r.Exchange, false, false) }
	var want []string
	for name, remove := range map[string]func(ch *amqp091.Channel) error{
		"queue": queue, "exchange": exchange,
		"binding": func(ch *amqp091.Channel) error { return ch.QueueUnbind(r.Queue("g"), "t", r.Exchange, nil) },
		"all": func(ch *amqp091.Channel) error {
			if err := exchange(ch); err != nil {
				return err
			}
			return queue(ch)
		},
	} {
		id := "before: " + name
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", id))
		want = append(want, id)
		j.Wait(t, len(want)) // nothing is in the queue when it goes
		testwait.Eventually(t, "it is acknowledged", func() bool { return r.Ready(t, r.Queue("g")) == 0 })
		r.WithChannel(t, func(ch *amqp091.Channel) { harness.Must(t, remove(ch)) })
		for i := range 10 {
			id := fmt.Sprint("after ", i, ": ", name)
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", id))
			want = append(want, id)
		}
		j.Wait(t, len(want))
	}
	harness.WaitIdle(t, store.DB())
	j.Exactly(t, want)
}
