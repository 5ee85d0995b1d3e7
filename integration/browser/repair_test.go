package browser

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestThePagesOfARepairSayWhatTheyLeaveOut(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	var recovered, cut atomic.Bool
	release := make(chan struct{})
	defer close(release)
	handle := func(_ context.Context, note string) error {
		switch {
		case note == "hanging":
			<-release
		case note == "old":
			return subscribe.Reject(errors.New("no such account"))
		case note == "stuck", note == "recovering" && !recovered.Load():
			return subscribe.RetryAfter(time.Hour, errors.New("no carrier"))
		}
		return nil
	}
	store := harness.NewStore(t, "postgres")
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), withLongLease, harness.WithSubscriptions(harness.Subscribe("entry", handle, subscribe.Concurrency(4))))
	op, err := bus.Operator()
	harness.Must(t, err)
	publish := func(note, key string) (id string) {
		id = cap.NewID()
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "entry", note, cap.WithKey(key), cap.WithID(id)))
		return id
	}
	await := func(id string, state operator.State) (row *operator.Message) {
		testwait.Eventually(t, "the message is "+state.String(), func() bool {
			row, err = op.Read(t.Context(), operator.Received, id)
			return err == nil && row.State == state
		})
		return row
	}
	publish("hanging", "account-1")
	publish("behind", "account-1")
	old := publish("old", "account-2")
	later := publish("new", "account-2")
	recovering := publish("recovering", "account-3")
	await(publish("stuck", "account-4"), operator.Retrying)
	await(later, operator.Succeeded)
	change := func(ctx context.Context, a storage.Action, f storage.Filter) ([]storage.ID, error) {
		if cut.Load() {
			return nil, errors.New("connection refused")
		}
		return store.Change(ctx, a, f)
	}
	base, _ := serve(t, dashboard.Config{
		Storage: faultstore.Wrap(store, faultstore.Hooks{Change: change}), AllowEdit: true,
		HideBody: func(_ dashboard.User, m *operator.Message) bool { return m.Key == "account-4" },
	})
	b := openBrowser(t, base)

	b.visit("search?q=stuck")
	b.see("#hidden", "were not searched")
	b.inspect("search-hidden")

	b.visit("message?box=received&id=" + old)
	b.follow("main a", "Edit and retry")
	b.MustElement("textarea").MustSelectText("old").MustInput("right")
	b.follow("main button", "Show the difference")
	b.see(".overtaken-messages", later)
	b.inspect("edit-overtaken")

	row := await(recovering, operator.Retrying)
	b.visit("confirm?action=give-up&state=retrying")
	b.see("#count", "2")
	recovered.Store(true)
	_, err = op.RunNow(t.Context(), operator.Received, row.ID)
	harness.Must(t, err)
	await(recovering, operator.Succeeded)
	b.follow("main button", "Confirm")
	b.see("#departed", "Succeeded meanwhile: 1")
	b.inspect("change-departed")

	b.visit("confirm?action=delete&state=failed")
	cut.Store(true)
	b.follow("main button", "Confirm")
	b.see("[role=status]", "at least")
	b.inspect("change-interrupted")

	remote := operator.Instance{
		ID: "remote", Version: "v1", Transport: "rabbitmq", ReportedAt: time.Now(), Subscriptions: []operator.Subscription{{Group: "mail", Name: "entry"}},
		Queues: []operator.QueueDepth{{Group: "mail", Backlog: new(40), MeasuredAt: time.Now()}},
	}
	harness.Must(t, metadata.Open[operator.Instance](store, metadata.Instances).Put(t.Context(), remote.ID, remote, time.Hour))
	_, err = op.Pause(t.Context(), "mail", operator.PauseOptions{Force: true})
	harness.Must(t, err)
	b.visit("")
	b.see(".tiles", "for groups that do not receive: 40")
	b.wantTexts(".queues tr:has(.paused) td:nth-child(2)", "40")
	b.see("#blocked", "account-1")
	b.see("#blocked", "running")
	b.inspect("blocked-hanging")
}
