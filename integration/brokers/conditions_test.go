package brokers

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// An opener returns transports in one empty namespace, which are closed when the test ends.
type opener func(*network) transport.Transport

// A fixture prepares a broker for each condition. The tests use the version v1, topics that
// match "order.*", and the groups "g" and "ordered". A function is nil only if its condition
// cannot occur on that broker.
type fixture struct {
	name string
	// plain has the transport's default timeouts and sizes.
	plain func(t *testing.T) opener
	// restricted returns transports whose users have only the privileges that the manual lists.
	restricted func(t *testing.T) (publisher, consumer transport.Transport)
	// small returns a broker that is full with at most 20 MB, and frees what all groups have read.
	small func(t *testing.T) opener
	// cluster returns a replicated broker, and changes of its leader that are made in turn.
	cluster func(t *testing.T) (open opener, changes []func())
	// foreign returns a transport, and a function that stores a message for "order.placed" as
	// another client would. It reports false if the broker cannot carry the message.
	foreign func(t *testing.T) (tr transport.Transport, put func(rawMessage) bool)
	// rotating returns a broker whose credentials change.
	rotating func(t *testing.T) rotation
	// vanishing returns a broker, and a function that deletes what keeps the messages of "order.placed" for group "g".
	vanishing func(t *testing.T) (open opener, remove func())
}

// rawMessage is a message of another client. A header name may be repeated.
type rawMessage struct {
	headers [][2]string
	body    []byte
}

func fixtures() []fixture {
	return append(pulsarFixtures(), kafkaFixture(), natsFixture(), redisFixture(), rabbitFixture(), postgresFixture(), mariaDBFixture(), sqsFixture(), rocketMQFixture())
}

// eachFixture runs a subtest for each fixture that has the condition.
func eachFixture(t *testing.T, has func(fixture) bool, test func(*testing.T, fixture)) {
	t.Helper()
	testenv.Full(t)
	for _, f := range fixtures() {
		if has(f) {
			t.Run(f.name, func(t *testing.T) { test(t, f) })
		}
	}
}

// parcel is a message of any size that does not compress.
type parcel struct {
	ID      string
	Padding []byte
}

// publishParcels publishes n parcels of about size bytes, and returns their ids.
func publishParcels(t *testing.T, bus *cap.Bus, name string, n, size int, opts ...cap.PublishOption) (ids []string) {
	t.Helper()
	for i := range n {
		p := parcel{fmt.Sprintf("%s%05d", name, i), make([]byte, size*3/4)} // sent as base64
		_, _ = rand.Read(p.Padding)                                         // it never fails
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", p, opts...))
		ids = append(ids, p.ID)
	}
	return ids
}

// parcels subscribes a group, which is ordered if it has that name.
func parcels(group string, seen *harness.Journal) subscribe.Subscription {
	opts := []subscribe.Option{subscribe.Group(group)}
	if group == "ordered" {
		opts = append(opts, subscribe.Ordered())
	}
	return subscribe.To("order.*", func(ctx context.Context, p parcel) error { return seen.Handle(ctx, p.ID) }, opts...)
}

// declareGroups makes messages wait at the broker for the groups.
func declareGroups(t *testing.T, tr transport.Transport, groups ...string) {
	t.Helper()
	for _, group := range groups {
		src := transport.Source{Group: group + ".v1", Topics: []string{"order.*"}, Ordered: group == "ordered"}
		harness.Must(t, tr.(transport.Declarer).Declare(t.Context(), src))
	}
}

func rows(t *testing.T, bus *cap.Bus, box operator.Box) (all []*operator.Message) {
	t.Helper()
	op, err := bus.Operator()
	harness.Must(t, err)
	for page := (operator.Page{Limit: 200}); ; {
		listing, err := op.List(t.Context(), operator.Filter{Box: box}, page)
		harness.Must(t, err)
		all = append(all, listing.Messages...)
		if page.After = listing.Next; page.After == "" {
			return all
		}
	}
}

// waitSent waits until the outbox is empty, and checks that no message has lost an attempt.
func waitSent(t *testing.T, bus *cap.Bus) {
	t.Helper()
	op, err := bus.Operator()
	harness.Must(t, err)
	count := func(states ...operator.State) (n int) {
		counts, err := op.Count(t.Context(), operator.Published, "")
		harness.Must(t, err)
		for _, c := range counts.States {
			if slices.Contains(states, c.State) {
				n += c.Rows
			}
		}
		return n
	}
	testwait.WhileProgressing(t, "the outbox is empty", func() int { return count(operator.Succeeded) },
		func() bool { return count(operator.Scheduled, operator.Delayed, operator.Retrying) == 0 })
	for _, m := range rows(t, bus, operator.Published) {
		if m.Attempts > 0 {
			t.Fatalf("message %s has %d failed attempts: %s", m.ID, m.Attempts, m.LastError)
		}
	}
}

// wantHealthy waits until Health is OK. A reported loss stays for longer than that wait.
func wantHealthy(t *testing.T, buses ...*cap.Bus) {
	t.Helper()
	for _, bus := range buses {
		if !testwait.NewBudget(testwait.Timeout).Poll(func() bool { return bus.Health(t.Context()).OK }) {
			t.Errorf("Health reports %q", bus.Health(t.Context()).Reasons)
		}
	}
}

func wantInOrder(t *testing.T, seen *harness.Journal, want []string) {
	t.Helper()
	seen.Wait(t, len(want))
	if got := seen.Entries(); !slices.Equal(got, want) {
		t.Errorf("handled %q, want %q", got, want)
	}
}

// slowRate is 20 Mbit/s.
const slowRate = 2_500_000

// wantFewCopies checks that a backlog was not transferred again and again.
func wantFewCopies(t *testing.T, l *lane, payload int) {
	t.Helper()
	copies := float64(l.bytes.Load()) / float64(payload)
	t.Logf("transferred %.2f times the backlog", copies)
	if copies > 2.5 { // PostgreSQL's text format can double a body
		t.Error("the backlog was transferred repeatedly")
	}
}

func TestSlowLinkReceivesBacklog(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.plain != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		t.Parallel()
		const n, size = 150, 250_000
		open := f.plain(t)
		declareGroups(t, open(nil), "g", "ordered")
		publisher := harness.Start(t, newBus(t, open(nil)))
		// Small messages first, so that a receiver cannot rely on the sizes that it has seen.
		want := publishParcels(t, publisher, "a", 50, 100, cap.WithKey("k"))
		want = append(want, publishParcels(t, publisher, "b", n, size, cap.WithKey("k"))...)
		waitSent(t, publisher)

		var plain, ordered harness.Journal
		plainLink, orderedLink := &network{rate: slowRate}, &network{rate: slowRate}
		first := harness.Start(t, newBus(t, open(plainLink), parcels("g", &plain)))
		second := harness.Start(t, newBus(t, open(orderedLink), parcels("ordered", &ordered)))
		plain.Wait(t, len(want))
		plain.Exactly(t, want)
		wantInOrder(t, &ordered, want)
		wantFewCopies(t, &plainLink.incoming, n*size)
		wantFewCopies(t, &orderedLink.incoming, n*size)
		wantHealthy(t, first, second)
	})
}

func TestSlowLinkSendsBacklog(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.plain != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		t.Parallel()
		const n, size = 300, 100_000
		open, link := f.plain(t), &network{rate: slowRate}
		var seen harness.Journal
		harness.Start(t, newBus(t, open(nil), parcels("g", &seen)))
		publisher := harness.Start(t, newBus(t, open(link)))
		want := publishParcels(t, publisher, "", n, size)
		waitSent(t, publisher)
		seen.Wait(t, n)
		seen.Exactly(t, want)
		wantFewCopies(t, &link.outgoing, n*size)
		wantHealthy(t, publisher)
	})
}

func TestLeastPrivileges(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.restricted != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		sending, receiving := f.restricted(t)
		var plain, ordered harness.Journal
		consumer := harness.Start(t, newBus(t, receiving, parcels("g", &plain), parcels("ordered", &ordered)))
		publisher := harness.Start(t, newBus(t, sending))
		want := publishParcels(t, publisher, "a", 20, 100, cap.WithKey("k"))
		plain.Wait(t, len(want))
		harness.Stop(t, consumer)
		want = append(want, publishParcels(t, publisher, "b", 20, 100, cap.WithKey("k"))...)
		waitSent(t, publisher)
		harness.Start(t, consumer)
		plain.Wait(t, len(want))
		plain.Exactly(t, want)
		wantInOrder(t, &ordered, want)
		_, err := receiving.(transport.BacklogCounter).Backlog(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.*"}})
		harness.Must(t, err)
		wantHealthy(t, publisher, consumer)
	})
}

// The consumers first start when the broker is already full.
func TestFullBrokerIsDrained(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.small != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		open := f.small(t)
		declareGroups(t, open(nil), "g", "ordered")
		var want []string
		filler := open(nil)
		// Ever smaller messages leave no room for the transport's own state.
		for size := 64 << 10; size >= 16; size /= 16 {
			for {
				id := fmt.Sprintf("a%05d", len(want))
				m := newMessage("order.placed", "")
				m.Headers[transport.HeaderKey] = "k"
				m.Body = fmt.Appendf(nil, `{"ID":%q,"Text":%q}`, id, strings.Repeat(rand.Text(), size/26))
				if filler.Send(t.Context(), []*transport.Message{m})[0] != nil {
					break
				}
				if want = append(want, id); len(want) > 20_000 {
					t.Fatal("the broker never gets full")
				}
			}
		}
		publisher := harness.Start(t, newBus(t, open(nil)))
		waiting := publishParcels(t, publisher, "b", 20, 64<<10, cap.WithKey("k"))

		var plain, ordered harness.Journal
		consumer := harness.Start(t, newBus(t, open(nil), parcels("g", &plain), parcels("ordered", &ordered)))
		waitSent(t, publisher)
		plain.WaitFor(t, slices.Concat(want, waiting))
		ordered.WaitFor(t, slices.Concat(want, waiting))
		if got := ordered.Entries(); !slices.IsSorted(got) { // a refused message may have been stored too
			t.Errorf("handled out of order: %q", got)
		}
		wantHealthy(t, publisher, consumer)
	})
}

// Clusters are costly, so the subtests run one after another.
func TestLeaderChange(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.cluster != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		open, changes := f.cluster(t)
		var plain, ordered harness.Journal
		consumer := harness.Start(t, newBus(t, open(nil), parcels("g", &plain), parcels("ordered", &ordered)))
		// With this option, an election that is mistaken for an unroutable topic loses messages.
		publisher := harness.StartBus(t, newStore(), open(nil), harness.WithSubscriptions(), func(o *cap.Options) { o.AllowUnroutable = true })

		var want []string
		var publishing sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		defer publishing.Wait()
		defer stop()
		publishing.Go(func() {
			for ; ctx.Err() == nil; pause() {
				// The messages of a key are confirmed one by one, which takes a cluster longer than a pause.
				if len(want)-ordered.Len() > 200 {
					continue
				}
				p := parcel{ID: fmt.Sprintf("%06d", len(want))}
				if err := publisher.Publish(t.Context(), cap.NoTx, "order.placed", p, cap.WithKey("k")); err != nil {
					t.Error(err)
					return
				}
				want = append(want, p.ID)
			}
		})
		for _, change := range append(changes, stop) {
			plain.Wait(t, plain.Len()+50)
			ordered.Wait(t, ordered.Len()+50)
			change()
		}
		publishing.Wait()
		waitSent(t, publisher)
		plain.Wait(t, len(want))
		plain.Exactly(t, want)
		wantInOrder(t, &ordered, want)
		wantHealthy(t, publisher, consumer)
	})
}

func oddMessages() map[string]rawMessage {
	text := []byte("odd")
	with := func(name, value string, body []byte) rawMessage { return rawMessage{[][2]string{{name, value}}, body} }
	return map[string]rawMessage{
		"empty":                  {},
		"binary body":            {body: []byte{0xff, 0, 0xfe, '\r', '\n'}},
		"status without a body":  with("Status", "shipped", nil),
		"status 100":             with("Status", "100", nil),
		"status 404":             with("Status", "404", nil),
		"status 503":             with("Status", "503", nil),
		"status with a body":     with("Status", "409", text),
		"empty id":               with(transport.HeaderID, "", text),
		"long id":                with(transport.HeaderID, strings.Repeat("i", 1000), text),
		"binary id":              with(transport.HeaderID, "\xff\x00\xfe", text),
		"long key":               with(transport.HeaderKey, strings.Repeat("k", 1000), text),
		"binary key":             with(transport.HeaderKey, "\xff\x00\xfe", text),
		"unreadable time":        with("cap-senttime", "yesterday", text),
		"unreadable escape":      with("gocap-headers", "{", text),
		"long header name":       with(strings.Repeat("n", 255), "v", text),
		"large header":           with("large", strings.Repeat("v", 50_000), text),
		"header without a value": with("flag", "", nil),
	}
}

func TestOddMessagesBlockNoGroup(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.foreign != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		t.Parallel()
		tr, put := f.foreign(t)
		var seen harness.Journal
		handle := func(ctx context.Context, body string) error { return seen.Handle(ctx, body) }
		bus := harness.Start(t, newBus(t, tr,
			subscribe.To("order.*", handle, subscribe.Group("g"), subscribe.Codec(transport.Bytes)),
			subscribe.To("order.*", handle, subscribe.Group("ordered"), subscribe.Ordered(), subscribe.Codec(transport.Bytes))))
		stored := 0
		follow := func(name string) {
			stored++
			put(rawMessage{body: []byte(name)})
			testwait.Eventually(t, "both groups handle the message after: "+name, func() bool { return seen.Count(name) == 2 })
		}
		for name, m := range oddMessages() {
			if put(m) {
				stored++
				follow(name)
			}
		}
		// The last value of a repeated header counts, so the second message is a duplicate.
		if put(rawMessage{[][2]string{{transport.HeaderID, "first"}, {transport.HeaderID, "last"}}, []byte("repeated")}) {
			put(rawMessage{[][2]string{{transport.HeaderID, "last"}}, []byte("repeated")})
			stored++
			follow("repeated id")
		}
		testwait.Eventually(t, "every message is in both inboxes", func() bool { return len(rows(t, bus, operator.Received)) >= 2*stored })
		if got := len(rows(t, bus, operator.Received)); got != 2*stored {
			t.Errorf("the inboxes have %d messages, want %d", got, 2*stored)
		}
	})
}
