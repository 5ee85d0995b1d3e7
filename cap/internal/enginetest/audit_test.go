package enginetest

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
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

func descriptionOf(t *testing.T, r *testrig.Rig) operator.Instance {
	t.Helper()
	op, err := r.Operator()
	testrig.MustDo(t, err)
	instances, err := op.Instances(t.Context())
	testrig.MustDo(t, err)
	return instances[0]
}

func TestFindingsReachTheLogAndOperatorsWithoutAHealthCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log testrig.LockedBuffer
		var trimmed atomic.Bool
		queue := auditedQueue{testrig.NewQueue(), func(context.Context) transport.Findings {
			if !trimmed.Load() {
				return transport.Findings{Risks: []string{"appendonly is off"}}
			}
			return transport.Findings{Losses: []string{"a stream was trimmed"}}
		}}
		r := testrig.Running(t, cap.Options{Transport: queue, Logger: log.Logger(), OptionalTopics: []string{"audit.>"}})
		testrig.Elapse(5 * time.Second)
		if notes := descriptionOf(t, r).Notes; !testrig.AnyHas(notes, "appendonly") || !testrig.AnyHas(notes, "OptionalTopics") {
			t.Errorf("after the start, the notes are %q", notes)
		}
		testrig.Elapse(time.Minute) // the second audit finds the same risk
		trimmed.Store(true)
		testrig.Elapse(10 * time.Minute)
		if in := descriptionOf(t, r); testrig.AnyHas(in.Notes, "appendonly") || !testrig.AnyHas(in.Problems, "trimmed") {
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
		risks := testrig.Names(strings.Repeat("x", 5000), 50)
		r := testrig.Running(t, cap.Options{Transport: auditedQueue{testrig.NewQueue(), func(context.Context) transport.Findings { return transport.Findings{Risks: risks} }}})
		testrig.Elapse(5 * time.Second)
		if notes := descriptionOf(t, r).Notes; len(notes) != operator.MaxNotes || len(notes[0]) > 1100 || !testrig.AnyHas(notes, "31 more") {
			t.Errorf("the notes are %.40q", notes)
		}
	})
}

func TestAHangingAuditDelaysNoPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{Transport: auditedQueue{testrig.NewQueue(), func(ctx context.Context) transport.Findings {
			<-ctx.Done()
			return transport.Findings{}
		}}}, subscribe.To("a", testrig.Discard[int]))
		op, err := operator.New(r.Store, operator.Config{})
		testrig.MustDo(t, err)
		_, err = op.Pause(t.Context(), "test", operator.PauseOptions{})
		testrig.MustDo(t, err)
		testrig.Elapse(5 * time.Second)
		if paused := descriptionOf(t, r).Paused; len(paused) != 1 {
			t.Errorf("the paused groups are %q", paused)
		}
	})
}

func TestHealthChecksDoNotLogAGrowingLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log testrig.LockedBuffer
		var lost atomic.Int64
		r := testrig.Running(t, cap.Options{Logger: log.Logger(), Transport: auditedQueue{testrig.NewQueue(), func(context.Context) transport.Findings {
			return transport.Findings{Losses: []string{fmt.Sprint(lost.Add(1), " entries were trimmed")}}
		}}})
		for range 4 {
			if testrig.Elapse(5 * time.Second); !testrig.AnyHas(r.Health(t.Context()).Reasons, "trimmed") {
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

func (s *repairableStore) Risks() []storage.Risk {
	if s.repaired.Load() {
		return nil
	}
	return []storage.Risk{{Text: "fsync is off"}}
}

func TestAWarningAboutTheDatabaseEndsWithItsCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &repairableStore{Store: testrig.NewStore()}
		r := testrig.Running(t, cap.Options{Storage: store})
		for _, repaired := range []bool{false, true} {
			store.repaired.Store(repaired)
			testrig.Elapse(6 * time.Minute)
			if stored, own := descriptionOf(t, r).Notes, r.Health(t.Context()).Notes; testrig.AnyHas(stored, "fsync") == repaired || testrig.AnyHas(own, "fsync") == repaired {
				t.Errorf("repaired: %t; the notes are %q and %q", repaired, stored, own)
			}
		}
	})
}

func TestLossThatHealthFindsIsReportedBeforeTheNextAudit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var deleted atomic.Bool
		r := testrig.Running(t, cap.Options{Transport: auditedQueue{testrig.NewQueue(), func(context.Context) (found transport.Findings) {
			if deleted.Load() {
				found.Losses = []string{"a queue was deleted"}
			}
			return found
		}}})
		testrig.Elapse(time.Minute)
		deleted.Store(true)
		r.Health(t.Context())
		testrig.Elapse(10 * time.Second)
		if problems := descriptionOf(t, r).Problems; !testrig.AnyHas(problems, "deleted") {
			t.Errorf("the problems are %q", problems)
		}
	})
}

func TestASettingIsLoggedOnceForAllItsQueues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log testrig.LockedBuffer
		var audits atomic.Int64
		r := testrig.Running(t, cap.Options{Logger: log.Logger(), Transport: auditedQueue{testrig.NewQueue(), func(context.Context) transport.Findings {
			found := transport.Findings{Details: map[string]transport.Setting{}}
			for _, text := range testrig.Names("a short retention of queue ", int(audits.Add(1))) {
				found.Risks = append(found.Risks, text)
				found.Details[text] = transport.Setting{Name: "retention"}
			}
			found.Settings = found.Risks
			return found
		}}})
		testrig.Elapse(3 * time.Hour)
		if listed := r.Health(t.Context()).Settings; len(listed) < 9 || strings.Count(log.String(), "short retention") != 1 {
			t.Errorf("Health lists %d settings, and the log is %s", len(listed), log.String())
		}
	})
}
