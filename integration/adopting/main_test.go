// Package adopting runs the programs of docs/adopting.md beside services that do not use gocap, and
// changes the broker of a running system.
package adopting

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]func(){"service": runService, "catalog": runCatalog})
}

func unique() string { return "adopt" + cap.NewID()[24:] }

func closing[C io.Closer](t *testing.T, c C) C {
	t.Helper()
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func quoted(text string) []byte   { return []byte(`"` + text + `"`) }
func unquoted(body []byte) string { return strings.Trim(string(body), `"`) }

func numbers(from, to int) (all []string) {
	for n := from; n < to; n++ {
		all = append(all, fmt.Sprint(n))
	}
	return all
}

// noting returns a handler that records its label and the message.
func noting(j *harness.Journal, label string) func(context.Context, string) error {
	return func(ctx context.Context, text string) error { return j.Handle(ctx, label+" "+text) }
}

func wantExactly(t *testing.T, j *harness.Journal, want ...string) {
	t.Helper()
	j.WaitFor(t, want)
	j.Exactly(t, want)
}

func wantRefusal(t *testing.T, bus *cap.Bus, text string) {
	t.Helper()
	if err := bus.Start(t.Context()); err == nil || !strings.Contains(err.Error(), text) {
		harness.Stop(t, bus)
		t.Fatalf("Start returned %v, want an error with %q", err, text)
	}
}

// rabbit is a plain client, whose names begin with a prefix of its own.
type rabbit struct {
	*amqp091.Channel

	t           *testing.T
	conn        *amqp091.Connection
	url, prefix string
	names       []string
}

func newRabbit(t *testing.T) *rabbit {
	t.Helper()
	r := &rabbit{t: t, url: testenv.RabbitMQ(t), prefix: unique()}
	conn, err := amqp091.Dial(r.url)
	harness.Must(t, err)
	r.conn = closing(t, conn)
	r.Channel, err = conn.Channel()
	harness.Must(t, err)
	t.Cleanup(func() {
		for _, name := range r.names {
			_, err := r.QueueDelete(name, false, false, false)
			harness.Must(t, err)
			harness.Must(t, r.ExchangeDelete(name, false, false))
		}
	})
	return r
}

// name returns the name of a queue or exchange that is deleted when the test ends.
func (r *rabbit) name(suffix string) string {
	r.names = append(r.names, r.prefix+suffix)
	return r.prefix + suffix
}

// declare makes a direct exchange and a queue of the same name, bound by "key".
func (r *rabbit) declare(suffix string) string {
	name := r.name(suffix)
	harness.Must(r.t, r.ExchangeDeclare(name, "direct", true, false, false, false, nil))
	_, err := r.QueueDeclare(name, true, false, false, false, nil)
	harness.Must(r.t, err)
	harness.Must(r.t, r.QueueBind(name, "key", name, false, nil))
	return name
}

func (r *rabbit) put(exchange, key, kind, text string) {
	harness.Must(r.t, r.Publish(exchange, key, false, false, amqp091.Publishing{Type: kind, MessageId: cap.NewID(), Body: quoted(text)}))
}

func (r *rabbit) get(queue string) (d amqp091.Delivery) {
	testwait.Eventually(r.t, "a message is in "+queue, func() (found bool) {
		var err error
		d, found, err = r.Get(queue, true)
		harness.Must(r.t, err)
		return found
	})
	return d
}

func (r *rabbit) hasQueue(name string) bool {
	ch, err := r.conn.Channel()
	harness.Must(r.t, err)
	_, err = closing(r.t, ch).QueueDeclarePassive(name, true, false, false, false, nil)
	return err == nil
}
