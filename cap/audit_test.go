package cap_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// auditedQueue is a transport with an audit of the test's choice.
type auditedQueue struct {
	transport.Transport

	audit func(context.Context) transport.Findings
}

func (q auditedQueue) Audit(ctx context.Context) transport.Findings { return q.audit(ctx) }

func (r *rig) description(t *testing.T) operator.Instance {
	t.Helper()
	op, err := r.Operator()
	mustDo(t, err)
	instances, err := op.Instances(t.Context())
	mustDo(t, err)
	return instances[0]
}

func TestFindingsReachTheLogAndOperatorsWithoutAHealthCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		var trimmed atomic.Bool
		queue := auditedQueue{newQueue(), func(context.Context) transport.Findings {
			if !trimmed.Load() {
				return transport.Findings{Risks: []string{"appendonly is off"}}
			}
			return transport.Findings{Losses: []string{"a stream was trimmed"}}
		}}
		r := running(t, cap.Options{Transport: queue, Logger: log.logger(), UseStorageLock: true})
		elapse(5 * time.Second)
		if notes := r.description(t).Notes; !anyHas(notes, "appendonly") || !anyHas(notes, "UseStorageLock") {
			t.Errorf("after the start, the notes are %q", notes)
		}
		elapse(time.Minute) // the second audit finds the same risk
		trimmed.Store(true)
		elapse(10 * time.Minute)
		if in := r.description(t); anyHas(in.Notes, "appendonly") || !anyHas(in.Problems, "trimmed") {
			t.Errorf("later, the notes are %q and the problems %q", in.Notes, in.Problems)
		}
		for _, text := range []string{"appendonly", "trimmed"} {
			if n := strings.Count(log.String(), text); n != 1 {
				t.Errorf("%q is logged %d times", text, n)
			}
		}
	})
}

func TestStoredNotesAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		risks := names(strings.Repeat("x", 5000), 50)
		r := running(t, cap.Options{Transport: auditedQueue{newQueue(), func(context.Context) transport.Findings { return transport.Findings{Risks: risks} }}})
		elapse(5 * time.Second)
		if notes := r.description(t).Notes; len(notes) != operator.MaxNotes || len(notes[0]) > 1100 || !anyHas(notes, "31 more") {
			t.Errorf("the notes are %.40q", notes)
		}
	})
}

func TestAHangingAuditDelaysNoPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, cap.Options{Transport: auditedQueue{newQueue(), func(ctx context.Context) transport.Findings {
			<-ctx.Done()
			return transport.Findings{}
		}}}, subscribe.To("a", discard[int]))
		op, err := operator.New(r.store, operator.Config{})
		mustDo(t, err)
		_, err = op.Pause(t.Context(), "test", operator.PauseOptions{})
		mustDo(t, err)
		elapse(5 * time.Second)
		if paused := r.description(t).Paused; len(paused) != 1 {
			t.Errorf("the paused groups are %q", paused)
		}
	})
}

func TestHealthChecksDoNotLogAGrowingLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		var lost atomic.Int64
		r := running(t, cap.Options{Logger: log.logger(), Transport: auditedQueue{newQueue(), func(context.Context) transport.Findings {
			return transport.Findings{Losses: []string{fmt.Sprint(lost.Add(1), " entries were trimmed")}}
		}}})
		for range 4 {
			if elapse(5 * time.Second); !anyHas(r.Health(t.Context()).Reasons, "trimmed") {
				t.Error("Health omits the loss")
			}
		}
		if n := strings.Count(log.String(), "trimmed"); n != 1 {
			t.Errorf("the loss is logged %d times", n)
		}
	})
}

// repairableStore has a risk until it is repaired.
type repairableStore struct {
	*memstore.Store

	repaired atomic.Bool
}

func (s *repairableStore) Risks() []string {
	if s.repaired.Load() {
		return nil
	}
	return []string{"fsync is off"}
}

func TestAWarningAboutTheDatabaseEndsWithItsCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &repairableStore{Store: newStore()}
		r := running(t, cap.Options{Storage: store})
		for _, repaired := range []bool{false, true} {
			store.repaired.Store(repaired)
			elapse(6 * time.Minute)
			if stored, own := r.description(t).Notes, r.Health(t.Context()).Notes; anyHas(stored, "fsync") == repaired || anyHas(own, "fsync") == repaired {
				t.Errorf("repaired: %t; the notes are %q and %q", repaired, stored, own)
			}
		}
	})
}
