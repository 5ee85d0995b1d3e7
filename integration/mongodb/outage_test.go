package mongodb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// openChanged opens a store at a changed form of address.
func openChanged(t *testing.T, address string, change func(*url.URL)) *mongodb.Store {
	t.Helper()
	u, err := url.Parse(address)
	harness.Must(t, err)
	change(u)
	s, err := mongodb.Open(u.String(), mongodb.Config{})
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, s.Close()) })
	return s
}

// A firewall can drop connections without telling the client.
func TestSilentlyDroppedConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	address, direct := newDatabase(t)
	var hole *testenv.Hole
	s := openChanged(t, address, func(u *url.URL) {
		hole = testenv.NewHole(t, u.Host)
		u.Host = hole.Addr
		u.RawQuery = "directConnection=true" // or the driver would dial the member's own address
	})
	queue := memqueue.New(memqueue.Config{})
	var seen harness.Journal
	harness.StartBus(t, s, queue, harness.WithSubscriptions(harness.Subscribe("paid", seen.Handle)))
	publisher := harness.NewBus(t, direct, queue) // it is not started, so only the other bus can send
	harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "paid", "before"))
	awaitInbox(t, direct, 1)

	hole.Forget()
	hole.Drop()
	harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "paid", "after"))
	if succeeded := awaitInbox(t, direct, 2); succeeded != 2 {
		t.Errorf("%d of 2 messages have succeeded", succeeded)
	}
	seen.WaitFor(t, []string{"before", "after"})
	hole.Open() // closing the client ends its sessions on pooled connections, which may be dropped ones
}

func TestNoSecretInAnyText(t *testing.T) {
	t.Parallel()
	const secret = "739105826401739"
	address, s := newDatabase(t)
	var log harness.LogBuffer
	logged := harness.WithLog(&log, slog.LevelDebug)
	publish := func(bus *cap.Bus, topic string, opts ...cap.PublishOption) error {
		return bus.Publish(t.Context(), cap.NoTx, topic, secret, append(opts, cap.WithHeader("authorization", secret))...)
	}
	var texts []string
	note := func(value any) { texts = append(texts, fmt.Sprintf("%+v", value)) }
	noteFailure := func(what string, err error) {
		if err == nil {
			t.Errorf("%s has not failed", what)
		}
		note(err)
	}

	stranger := openChanged(t, address, func(u *url.URL) { u.User = url.UserPassword("nobody", secret) })
	refused := harness.NewBus(t, stranger, memqueue.New(memqueue.Config{}), logged)
	noteFailure("a publish with a wrong password", publish(refused, "fails"))
	note(refused.Health(t.Context()))

	bus := start(t, s, logged,
		subscribe.To("fails", func(context.Context, string) error { return errors.New("no") }, subscribe.Group("g")),
		subscribe.To("undecodable", func(context.Context, int) error { return nil }, subscribe.Group("g")))
	id := cap.WithID(cap.NewID())
	harness.Must(t, publish(bus, "fails", id))
	noteFailure("a second publish of an id", publish(bus, "fails", id))
	harness.Must(t, publish(bus, "undecodable"))
	awaitInbox(t, s, 2)
	note(bus.Health(t.Context()))
	harness.Stop(t, bus)

	if failed := count(t, s.Database().Collection("cap_received"), bson.M{"status": 3}); failed != 2 || !strings.Contains(log.String(), "level=ERROR") {
		t.Errorf("%d of 2 messages have failed, and the log is:\n%s", failed, log.String())
	}
	for line := range strings.Lines(log.String() + strings.Join(texts, "\n")) {
		if strings.Contains(line, secret) {
			t.Errorf("a secret is in: %s", line)
		}
	}
}
