package brokers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// matrixChild blocks with one message in a handler and one in the transport, to be killed.
func matrixChild() {
	ctx := context.Background()
	args := strings.Split(os.Getenv("GOCAP_MATRIX_CHILD"), "\n")
	storageName, db, transportName, queue, version := args[0], args[1], args[2], args[3], args[4]
	p := &pair{working: make(chan struct{}, 1)}
	store, _, err := openStorage(storageName, db)
	harness.Check(err)
	h := &holding{held: make(chan struct{}, 1)}
	for _, tr := range matrixTransports() {
		if tr.name == transportName {
			h.Transport, _, err = tr.open(queue, version)
			harness.Check(err)
		}
	}
	if v, ok := h.Transport.(transport.Versioned); ok {
		h.Transport = v.ForVersion(version)
	}
	opts := harness.Options(store, h, p.options(version))
	opts.Subscriptions = []subscribe.Subscription{
		subscribe.To("matrix.ready", p.handle),
		subscribe.To("matrix.placed", func(context.Context, string) error {
			p.working <- struct{}{}
			select {}
		}),
	}
	bus, err := cap.New(opts)
	harness.Check(err)
	harness.Check(testenv.Started(ctx, bus))
	for p.seen.Count("ready") == 0 {
		harness.Check(bus.Publish(ctx, cap.NoTx, "matrix.ready", "ready"))
		time.Sleep(100 * time.Millisecond)
	}
	harness.Check(bus.Publish(ctx, cap.NoTx, "matrix.placed", "in work"))
	<-p.working
	h.hold.Store(true)
	harness.Check(bus.Publish(ctx, cap.NoTx, "matrix.placed", "not sent"))
	<-h.held
	harness.Println("ready")
	select {}
}

// holding is a transport that can keep what it is to send.
type holding struct {
	transport.Transport

	hold atomic.Bool
	held chan struct{}
}

func (h *holding) Send(ctx context.Context, msgs []*transport.Message) []error {
	if h.hold.Load() && msgs[0].Topic == "matrix.placed" {
		h.held <- struct{}{}
		select {}
	}
	return h.Transport.Send(ctx, msgs)
}

func (h *holding) Declare(ctx context.Context, src transport.Source) error {
	if d, ok := h.Transport.(transport.Declarer); ok {
		return d.Declare(ctx, src)
	}
	return nil
}

// pair is a bus on one storage and one transport.
type pair struct {
	storage   storage.Storage
	transport transport.Transport
	bus       *cap.Bus

	seen    harness.Journal
	working chan struct{} // a handler of matrix.held has begun
	release chan struct{} // closed: it may end
}

func runMatrix(t *testing.T, kind string, tr matrixTransport) {
	t.Helper()
	version := "m" + cap.NewID()[24:]
	db, queue := harness.NewDSN(t, kind), tr.place(t, version)
	p := &pair{working: make(chan struct{}, 1), release: make(chan struct{})}
	store, closeStore, err := openStorage(kind, db)
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, closeStore()) })
	broker, closeBroker, err := tr.open(queue, version)
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, closeBroker()) })
	p.storage, p.transport = store, broker
	p.bus = harness.NewBus(t, p.storage, p.transport, p.options(version), func(o *cap.Options) {
		o.FallbackWindow = 20 * time.Second // it is the other's that runs out
	})
	harness.Start(t, p.bus)
	p.listens(t)

	p.transaction(t)
	p.retry(t)
	p.delayed(t)
	p.reply(t)
	p.stop(t)
	if kind != "memstore" { // which ends with its process
		p.takeover(t, []string{kind, db, tr.name, queue, version})
	}
	p.check(t)
}

// options are those of the test and of the process that it kills.
func (p *pair) options(version string) func(*cap.Options) {
	return func(o *cap.Options) {
		o.Version, o.DefaultGroupName, o.FallbackWindow = version, matrixGroup, harness.ShortLease
		o.Subscriptions = []subscribe.Subscription{
			subscribe.To("matrix.ready", p.handle),
			subscribe.To("matrix.placed", p.handle),
			subscribe.To("matrix.refused", func(ctx context.Context, what string) error {
				info, _ := cap.InfoFromContext(ctx)
				p.seen.Add(fmt.Sprintf("%s %d", what, info.Attempt))
				if info.Attempt < 4 { // once in a wait, after what follows at once
					return errors.New("not yet")
				}
				return nil
			}),
			subscribe.Reply("matrix.asked", func(_ context.Context, what string) (string, error) { return "answer to " + what, nil }),
			subscribe.To("matrix.answered", func(ctx context.Context, what string) error {
				info, _ := cap.InfoFromContext(ctx)
				return p.handle(ctx, what+" "+info.Message.Headers[transport.HeaderCorrelationID])
			}),
			subscribe.To("matrix.held", func(ctx context.Context, what string) error {
				p.working <- struct{}{}
				select {
				case <-p.release:
					return p.handle(ctx, what)
				case <-ctx.Done():
					return ctx.Err()
				}
			}),
		}
	}
}

func (p *pair) handle(_ context.Context, what string) error {
	p.seen.Add(what)
	return nil
}

func (p *pair) publish(tb testing.TB, topic, what string, opts ...cap.PublishOption) {
	tb.Helper()
	harness.Must(tb, p.bus.Publish(tb.Context(), cap.NoTx, topic, what, opts...))
}

// once waits until it is handled.
func (p *pair) once(tb testing.TB, what string) {
	tb.Helper()
	testwait.Eventually(tb, what, func() bool { return p.seen.Count(what) > 0 })
}

// listens waits until the receivers are there: not every transport keeps what
// comes before.
func (p *pair) listens(tb testing.TB) {
	tb.Helper()
	testwait.Eventually(tb, "a message is received", func() bool {
		p.publish(tb, "matrix.ready", "ready")
		return testwait.NewBudget(100 * time.Millisecond).Poll(func() bool { return p.seen.Count("ready") > 0 })
	})
}

// transaction: nothing leaves before the commit, or after a rollback.
func (p *pair) transaction(t *testing.T) {
	t.Helper()
	changed := errors.New("changed my mind")
	for what, end := range map[string]error{"committed": nil, "rolled back": changed} {
		err := p.bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			harness.Must(t, p.bus.Publish(ctx, tx, "matrix.placed", what))
			time.Sleep(300 * time.Millisecond) // three polls
			if p.seen.Count(what) > 0 {
				t.Errorf("%s was handled before its transaction has ended", what)
			}
			return end
		})
		if !errors.Is(err, end) {
			t.Errorf("%s: %v", what, err)
		}
	}
	p.once(t, "committed")
}

func (p *pair) retry(t *testing.T) {
	t.Helper()
	p.publish(t, "matrix.refused", "refused")
	p.once(t, "refused 4")
}

func (p *pair) delayed(t *testing.T) {
	t.Helper()
	began := time.Now()
	p.publish(t, "matrix.placed", "delayed", cap.WithDelay(time.Second))
	p.once(t, "delayed")
	if took := time.Since(began); took < 900*time.Millisecond { // by another clock
		t.Errorf("handled after %v, want a second", took)
	}
}

func (p *pair) reply(t *testing.T) {
	t.Helper()
	id := cap.NewID()
	p.publish(t, "matrix.asked", "question", cap.WithID(id), cap.WithReplyTo("matrix.answered"))
	p.once(t, "answer to question "+id)
}

// stop: a Stop waits for the handler that runs, what is published meanwhile is
// kept, and the next start sends it.
func (p *pair) stop(t *testing.T) {
	t.Helper()
	p.publish(t, "matrix.held", "held")
	<-p.working
	stopped := make(chan error)
	go func() { stopped <- p.bus.Stop(t.Context()) }()
	select {
	case err := <-stopped:
		t.Errorf("Stop has not waited for the handler: %v", err)
	case <-time.After(300 * time.Millisecond):
	}
	p.publish(t, "matrix.placed", "published while stopping")
	close(p.release)
	harness.Must(t, <-stopped)
	if p.seen.Count("held") != 1 {
		t.Error("Stop has returned, and the handler has not finished")
	}
	before := p.seen.Len()
	p.publish(t, "matrix.placed", "published when stopped")
	time.Sleep(300 * time.Millisecond)
	if n := p.seen.Len(); n != before {
		t.Errorf("%d messages were handled after Stop", n-before)
	}
	harness.Must(t, testenv.Started(t.Context(), p.bus))
	p.once(t, "published while stopping")
	p.once(t, "published when stopped")
}

// takeover: another process is killed with one message in a handler and one
// that it has not sent.
func (p *pair) takeover(t *testing.T, args []string) {
	t.Helper()
	harness.Must(t, p.bus.Stop(t.Context())) // or it would take the other's messages from the broker
	child := harness.StartChild(t, "matrix", "GOCAP_MATRIX_CHILD="+strings.Join(args, "\n"))
	child.Expect("ready")
	ready := time.Now()
	harness.Must(t, testenv.Started(t.Context(), p.bus))
	p.publish(t, "matrix.placed", "by the living") // it may come before the others
	time.Sleep(time.Second)
	if n := p.seen.Count("in work") + p.seen.Count("not sent"); n > 0 && time.Since(ready) < harness.ShortLease/2 { // its last heartbeat was before
		t.Errorf("%d messages of a living process were taken", n)
	}
	child.Kill()
	p.once(t, "in work")
	p.once(t, "not sent")
}

// check: everything was handled once, and nothing is left to do or has failed.
func (p *pair) check(t *testing.T) {
	t.Helper()
	op, err := p.bus.Operator()
	harness.Must(t, err)
	open := func() (n int) {
		for _, box := range []operator.Box{operator.Published, operator.Received} {
			page, err := op.List(t.Context(), operator.Filter{Box: box, States: []operator.State{
				operator.Scheduled, operator.Delayed, operator.Retrying, operator.Failed,
			}}, operator.Page{Limit: 100})
			harness.Must(t, err)
			n += len(page.Messages)
		}
		return n
	}
	testwait.Eventually(t, "nothing is left to do", func() bool { return open() == 0 })
	seen := slices.DeleteFunc(p.seen.Entries(), func(s string) bool { return s == "ready" })
	slices.Sort(seen)
	if once := slices.Compact(slices.Clone(seen)); len(once) != len(seen) || slices.Contains(seen, "rolled back") {
		t.Errorf("handled: %q, want each once, and nothing that was rolled back", seen)
	}
}
