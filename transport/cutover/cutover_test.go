package cutover_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
)

// fake delivers an empty batch for each value of arrivals.
type fake struct {
	traits            transport.Traits
	arrivals          chan error // nil is a delivery, and an error ends the receiver
	down              atomic.Bool
	refusal           error
	receives, backlog atomic.Int64
}

func newFake(name string) *fake {
	return &fake{traits: transport.Traits{Name: name, Destination: name}, arrivals: make(chan error)}
}

func (f *fake) Traits() transport.Traits          { return f.traits }
func (f *fake) Validate(*transport.Message) error { return f.refusal }

func (f *fake) Send(ctx context.Context, _ []*transport.Message) []error {
	return []error{f.Check(ctx)}
}

func (f *fake) Backlog(context.Context, transport.Source) (int, error) {
	return int(f.backlog.Load()), nil
}

func (f *fake) Check(context.Context) error {
	if f.down.Load() {
		return transport.ErrUnavailable
	}
	return nil
}

func (f *fake) Declare(ctx context.Context, _ transport.Source) error {
	if f.down.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return f.refusal
}

func (f *fake) Receive(ctx context.Context, _ transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	f.receives.Add(1)
	for !f.down.Load() {
		select {
		case <-ctx.Done():
			return nil
		case err := <-f.arrivals:
			if err != nil {
				return err
			}
			deliver(ctx, nil)
		}
	}
	return transport.ErrUnavailable
}

func pair() (next, old *fake, _ *cutover.Transport) {
	next, old = newFake("next"), newFake("old")
	return next, old, cutover.New(cutover.Config{SendTo: next, AlsoReceive: old, Logger: slog.New(slog.DiscardHandler)})
}

func receive(ctx context.Context, tr transport.Transport, deliver func()) <-chan error {
	done := make(chan error, 1)
	go func() {
		done <- tr.Receive(ctx, transport.Source{Group: "g", Window: 2}, func(context.Context, []transport.Delivery) { deliver() })
	}()
	return done
}

func wantFinding(t *testing.T, tr *cutover.Transport, text string) {
	t.Helper()
	synctest.Wait()
	if got := fmt.Sprint(tr.Audit(t.Context())); !strings.Contains(got, text) {
		t.Errorf("got %s, want %q", got, text)
	}
}

func TestOutageOfTheReceivingBrokerLeavesTheOtherAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		next, old, tr := pair()
		old.down.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		for range 50 {
			if err := errors.Join(tr.Declare(ctx, transport.Source{Group: "g"}), tr.Check(ctx), tr.Send(ctx, nil)[0], ctx.Err()); err != nil {
				t.Fatal(err)
			}
		}
		done := receive(t.Context(), tr, func() {})
		time.Sleep(time.Minute)
		next.arrivals <- nil
		wantFinding(t, tr, "group g cannot receive from old")

		old.down.Store(false)
		old.arrivals <- nil
		synctest.Wait()
		if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 || next.receives.Load() != 1 {
			t.Errorf("losses %q after %d receivers on the healthy broker", losses, next.receives.Load())
		}
		old.arrivals <- transport.ErrUnavailable
		if err := <-done; !errors.Is(err, transport.ErrUnavailable) {
			t.Errorf("after losing deliveries, Receive returned %v", err)
		}
	})
}

func TestDrainedMeansEmptyAndQuiet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, old, tr := pair()
		stored := make(chan struct{})
		receive(t.Context(), tr, func() { <-stored })
		old.backlog.Store(1)
		time.Sleep(time.Hour)
		wantFinding(t, tr, "is not drained")
		old.backlog.Store(0)
		old.arrivals <- nil
		time.Sleep(time.Hour)
		wantFinding(t, tr, "is not drained")
		close(stored)
		wantFinding(t, tr, "is not drained")
		time.Sleep(time.Minute)
		wantFinding(t, tr, "old (AlsoReceive) is drained for group g")
		if found := tr.Audit(t.Context()); len(found.Progress) != 1 || !strings.Contains(found.Progress[0], "is drained") {
			t.Errorf("the findings are %+v", found)
		}
	})
}

func TestLimitsOfBothBrokersApply(t *testing.T) {
	t.Parallel()
	next, old, tr := pair()
	next.traits = transport.Traits{Name: "next", Destination: "d", Ordered: true, SingleActive: true, BrokerRetry: true, Wildcards: true, MaxTopic: 9, MaxMessage: 7}
	old.traits, old.refusal = transport.Traits{Partitioned: true, BrokerRetry: true, MaxMessage: 5}, errors.New("refused")
	if got, want := tr.Traits(), (transport.Traits{Name: "next", Partitioned: true, MaxTopic: 9, MaxMessage: 5}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	validator, _ := transport.As[transport.Validator](tr)
	for _, err := range []error{validator.Validate(nil), tr.Declare(t.Context(), transport.Source{})} {
		if !errors.Is(err, old.refusal) {
			t.Errorf("got %v, want the refusal", err)
		}
	}
	if err := cutover.New(cutover.Config{SendTo: next}).Validate(); !strings.Contains(fmt.Sprint(err), "AlsoReceive is nil") {
		t.Errorf("got %v", err)
	}
}

// slowAuditor needs ten seconds for an audit.
type slowAuditor struct{ *fake }

func (slowAuditor) Audit(ctx context.Context) transport.Findings {
	select {
	case <-time.After(10 * time.Second):
		return transport.Findings{Risks: []string{"finished"}}
	case <-ctx.Done():
		return transport.Findings{Risks: []string{"interrupted"}}
	}
}

func TestAuditUsesTheTimeOfItsCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tr := cutover.New(cutover.Config{SendTo: slowAuditor{newFake("next")}, AlsoReceive: newFake("old")})
		for limit, want := range map[time.Duration]string{3 * time.Second: "[interrupted]", time.Minute: "[finished]"} {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			if got := fmt.Sprint(tr.Audit(ctx).Risks); got != want || ctx.Err() != nil {
				t.Errorf("with %s, got %s and %v; want %s before the deadline", limit, got, ctx.Err(), want)
			}
			cancel()
		}
	})
}
