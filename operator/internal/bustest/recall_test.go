package bustest_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// ledger is a service that notes the entries which its handler has booked.
type ledger struct {
	*shop

	op *operator.Operator

	mu     sync.Mutex
	booked []string
}

func (l *ledger) book(_ context.Context, entry string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.booked = append(l.booked, entry)
	return nil
}

func (l *ledger) open(subs ...subscribe.Subscription) {
	l.Helper()
	l.start("ledger", subs...)
	var err error
	l.op, err = l.buses["ledger"].Operator()
	must(l.T, err)
}

func (l *ledger) publish(topic, entry string) {
	l.Helper()
	must(l.T, l.buses["ledger"].Publish(l.Context(), cap.NoTx, topic, entry, cap.WithKey(topic), cap.WithID(cap.IDFor("entry", entry))))
}

func (l *ledger) read(entry string) *operator.Message {
	l.Helper()
	list, err := l.op.List(l.Context(), operator.Filter{Box: operator.Received, MessageID: cap.IDFor("entry", entry)}, operator.Page{Limit: 1, Content: true})
	must(l.T, err)
	return list.Messages[0]
}

func (l *ledger) edit(entry string) (operator.Result, error) {
	m := l.read(entry)
	return l.op.EditAndRetry(l.Context(), m.ID, operator.Edit{Digest: m.BodyDigest(), Body: []byte(`"edited"`)})
}

func (l *ledger) wantDone(r operator.Result, err error) {
	l.Helper()
	must(l.T, errors.Join(err, r.Err()))
}

// wantBooked takes the entries in alphabetical order.
func (l *ledger) wantBooked(within time.Duration, want ...string) {
	l.Helper()
	time.Sleep(within)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(slices.Sorted(slices.Values(l.booked)), want) {
		l.Errorf("booked %q, want %q", l.booked, want)
	}
}

// pauses returns the ways to pause the subscription "entry". Each returns the function that resumes it.
func pauses() map[string]func(*ledger) func() {
	id := operator.SubscriptionID{Group: "ledger", Subscriber: "entry"}
	return map[string]func(*ledger) func(){
		"group": func(l *ledger) func() {
			l.wantDone(l.op.Pause(l.Context(), id.Group, operator.PauseOptions{}))
			return func() { l.wantDone(l.op.Resume(l.Context(), id.Group)) }
		},
		"subscription": func(l *ledger) func() {
			l.wantDone(l.op.PauseSubscription(l.Context(), id, operator.PauseOptions{}))
			return func() { l.wantDone(l.op.ResumeSubscription(l.Context(), id)) }
		},
	}
}

func TestARunningMessageIsNotEditedInAPause(t *testing.T) {
	t.Parallel()
	for name, others := range map[string]int{"just begun": 0, "left out of the report": operator.MaxRunning} {
		for kind, pause := range pauses() {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				inShop(t, func(s *shop) {
					l := &ledger{shop: s}
					begun, finish := make(chan struct{}), make(chan struct{})
					subs := []subscribe.Subscription{subscribe.To("entry", func(ctx context.Context, entry string) error {
						if info, _ := subscribe.InfoFromContext(ctx); info.Attempt == 1 && entry == "first" {
							return subscribe.RetryAfter(6*time.Second, errors.New("outage"))
						}
						if entry == "first" {
							close(begun)
							<-finish
						}
						return l.book(ctx, entry)
					})}
					for i := range others {
						subs = append(subs, subscribe.To("slow", func(context.Context, string) error { <-finish; return nil }, subscribe.Group(string(rune('a'+i)))))
					}
					l.open(subs...)
					if others > 0 {
						l.publish("slow", "slow")
					}
					l.publish("entry", "first")
					<-begun
					resume := pause(l)
					time.Sleep(100*time.Millisecond + time.Duration(others)*time.Second)
					if r, err := l.edit("first"); err != nil || !errors.Is(r.Err(), operator.ErrInWork) {
						t.Errorf("the edit gives %+v, %v", r, err)
					}
					close(finish)
					resume()
					l.wantBooked(20*time.Second, "first")
				})
			})
		}
	}
}

func TestAMessageThatHasWaitedForALimitIsRepairedInAPause(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		repair func(*ledger) (operator.Result, error)
		want   []string
	}{
		"edit": {func(l *ledger) (operator.Result, error) { return l.edit("second") }, []string{"edited", "first", "third"}},
		"delete": {func(l *ledger) (operator.Result, error) {
			return l.op.Delete(l.Context(), operator.Received, l.read("second").ID)
		}, []string{"first", "third"}},
	} {
		for kind, pause := range pauses() {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				inShop(t, func(s *shop) {
					l := &ledger{shop: s}
					failed := make(chan struct{})
					l.open(subscribe.ToBatch("entry", func(ctx context.Context, entries []string) error {
						select {
						case <-failed:
						default: // the worker keeps the messages, and waits for the limit before each part
							close(failed)
							return errors.New("outage")
						}
						for _, entry := range entries {
							_ = l.book(ctx, entry)
						}
						return nil
					}, subscribe.Batch(3, time.Second), subscribe.RateLimit(1, time.Minute), subscribe.Unordered()))
					for _, entry := range []string{"first", "second", "third"} {
						l.publish("entry", entry)
					}
					<-failed
					resume := pause(l)
					time.Sleep(20 * time.Second)
					l.wantDone(l.op.GiveUp(l.Context(), operator.Received, l.read("second").ID))
					l.wantDone(c.repair(l))
					resume()
					l.wantBooked(4*time.Minute, c.want...)
				})
			})
		}
	}
}
