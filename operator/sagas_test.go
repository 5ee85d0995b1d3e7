package operator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

func (d *fixture) inSagaTx(t *testing.T, f func(sagastore.Store, storage.Tx) error) {
	t.Helper()
	must(t, d.store.MigrateSagas(t.Context()))
	tx, err := d.store.Begin(t.Context())
	must(t, err)
	must(t, f(sagastore.Store{SagaStore: d.store}, tx))
	must(t, tx.Commit())
}

// putSaga stores an unfinished saga whose step "stock" has one call. Sagas of one name
// are ordered by their ids, the shorter first.
func (d *fixture) putSaga(t *testing.T, s sagastate.Saga, call sagastate.Call) {
	t.Helper()
	s.Steps = []sagastate.Step{{Name: "stock", Calls: []sagastate.Call{call}}}
	s.Run, s.Status = fmt.Sprintf("%s/%20s", s.Name, s.ID), sagastore.ActiveStatus(&s)
	record, err := sagastore.Record(&s)
	must(t, err)
	d.inSagaTx(t, func(store sagastore.Store, tx storage.Tx) error {
		_, err := store.InsertSaga(t.Context(), tx.Value(), record)
		return err
	})
}

// putStuck stores n sagas with the ids prefix0, prefix1 and so on, whose errors differ in a number.
func (d *fixture) putStuck(t *testing.T, n int, name, prefix string) {
	t.Helper()
	for i := range n {
		d.putSaga(t, sagastate.Saga{Name: name, ID: prefix + strconv.Itoa(i)}, sagastate.Call{Op: sagastate.Compensate, Stuck: true, Error: fmt.Sprint(prefix, " ", i)})
	}
}

func TestRetrySagasByCause(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	const closed, locked = "step stock, compensate: closed *", "step stock, compensate: locked *"
	wantCauses := func(name string, want ...operator.SagaCause) {
		t.Helper()
		if got, more, err := d.SagaCauses(t.Context(), name); err != nil || more || !slices.Equal(got, want) {
			t.Fatalf("got %v, %t, %v; want %v", got, more, err, want)
		}
	}
	retry := func(name, cause string, b operator.Bulk, done, refused int) operator.Result {
		t.Helper()
		r, err := d.As("alice").RetrySagas(t.Context(), name, cause, b)
		if err != nil || r.Done != done || r.Refused != refused {
			t.Fatalf("got %+v, %v; want %d done and %d refused", r, err, done, refused)
		}
		return r
	}
	wantCauses("")
	d.putStuck(t, 250, "checkout", "closed")
	d.putStuck(t, 3, "checkout", "locked")
	d.putStuck(t, 2, "refund", "closed")
	d.putSaga(t, sagastate.Saga{Name: "refund", ID: "twice", Conflicts: []sagastate.Conflict{{Step: "stock", Problem: "twice"}}}, sagastate.Call{Outcome: sagastate.Resolved})
	conflict := operator.SagaCause{Name: "refund", Cause: "step stock: twice", Count: 1}

	retry("", "", operator.Bulk{DryRun: true}, 255, 1)
	retry("", closed, operator.Bulk{DryRun: true}, 252, 0)
	retry("checkout", closed, operator.Bulk{DryRun: true, Most: 7}, 7, 0)
	wantCauses("checkout", operator.SagaCause{Name: "checkout", Cause: closed, Count: 250}, operator.SagaCause{Name: "checkout", Cause: locked, Count: 3})
	if entries, err := d.Audit(t.Context(), "", 10); err != nil || len(entries) > 0 {
		t.Errorf("dry runs were audited: %v, %v", entries, err)
	}

	r := retry("checkout", closed, operator.Bulk{Most: 120}, 120, 0)
	for id, want := range map[string]sagastate.Repair{"closed0": sagastate.Retry, "closed119": sagastate.Retry, "closed120": "", "locked0": ""} {
		s, err := d.Saga(t.Context(), "checkout", id)
		if must(t, err); s.Steps[0].InFlight().Repair != want {
			t.Errorf("%s: %+v, want the repair %q", id, s.Steps, want)
		}
	}
	e, _, err := d.AuditEntry(t.Context(), r.AuditID)
	if err != nil || e.Action != operator.ActionRetrySagas || e.Actor != "alice" || e.Target != `saga="checkout" cause="`+closed+`"` || e.Result.Done != 120 || !e.Finished {
		t.Errorf("audit entry %+v, %v", e, err)
	}
	if r := retry("", "", operator.Bulk{}, 135, 1); !errors.Is(r.Err(), operator.ErrNoAttention) {
		t.Errorf("the conflict is refused with %v", r.Err())
	}
	wantCauses("", conflict)
	if _, err := d.RetrySagas(t.Context(), "", "", operator.Bulk{Most: -1}); !errors.Is(err, operator.ErrInvalid) {
		t.Errorf("a negative Most gives %v", err)
	}
}

func TestRetrySagasSkipsASagaThatWasRepairedMeanwhile(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.putStuck(t, 2, "checkout", "closed")
	r, err := d.RetrySagas(t.Context(), "", "", operator.Bulk{Progress: operator.ProgressFunc(func(operator.Result) {
		_, err := d.ResolveSaga(t.Context(), "checkout", "closed0", "stock", "restocked")
		must(t, err)
	})})
	if err != nil || r.Done != 1 || r.Refused != 1 || r.Refusals[0].ID != "closed0" {
		t.Errorf("got %+v, %v", r, err)
	}
}

func TestSagaCausesAreBounded(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.putStuck(t, operator.MaxGrouped+1, "checkout", "closed")
	if causes, more, err := d.SagaCauses(t.Context(), ""); err != nil || !more || len(causes) != 1 || causes[0].Count != operator.MaxGrouped {
		t.Errorf("got %v, %t, %v", causes, more, err)
	}
}

func (d *fixture) register(t *testing.T, definitions ...sagastore.Definition) {
	t.Helper()
	inTx := func(ctx context.Context, f func(context.Context, storage.Tx) error) error {
		d.inSagaTx(t, func(_ sagastore.Store, tx storage.Tx) error { return f(ctx, tx) }) //nolint:contextcheck // ctx is the test's
		return nil
	}
	for _, def := range definitions {
		must(t, sagastore.Store{SagaStore: d.store}.Register(t.Context(), inTx, "checkout", def))
	}
}

func TestAbortSaga(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.register(t, sagastore.Definition{Identity: "v1-early", Abort: []sagastore.AbortRule{sagastore.AbortCompensates}},
		sagastore.Definition{Identity: "v1-late", Abort: []sagastore.AbortRule{sagastore.AbortTooLate}})
	for id, refusal := range map[string]error{"v1-early": nil, "v1-late": sagastate.ErrTooLate, "v1-unknown": sagastate.ErrUnknownDefinition} {
		d.putSaga(t, sagastate.Saga{Name: "checkout", ID: id, Definition: id}, sagastate.Call{Op: sagastate.Action})
		r, err := d.AbortSaga(t.Context(), "checkout", id, "fraud")
		must(t, err)
		s, err := d.Saga(t.Context(), "checkout", id)
		if must(t, err); !errors.Is(r.Err(), refusal) || (s.Status == sagastate.Compensating) != (refusal == nil) {
			t.Errorf("%s: %+v, status %s", id, r, s.Status)
		}
		if e, _, err := d.AuditEntry(t.Context(), r.AuditID); err != nil || e.Action != operator.ActionAbortSaga || e.Target != `saga="checkout" id="`+id+`" reason="fraud"` {
			t.Errorf("%s: audit entry %+v, %v", id, e, err)
		}
	}
	if _, err := d.AbortSaga(t.Context(), "checkout", "v1-early", ""); !errors.Is(err, operator.ErrInvalid) {
		t.Errorf("without a reason: %v", err)
	}
	if _, err := d.AbortSaga(t.Context(), "checkout", "other", "fraud"); !errors.Is(err, sagastate.ErrNotFound) {
		t.Errorf("an unknown saga: %v", err)
	}
}

func TestSagaDefinitions(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.register(t, sagastore.Definition{Identity: "v1-a", Fields: []string{"x"}}, sagastore.Definition{Identity: "v1-b", Fields: []string{"x", "y"}},
		sagastore.Definition{Identity: "v1-c", Fields: []string{"z"}})
	for _, identity := range []string{"v1-a", "v1-c", "v2-d", "v3-e"} {
		d.putSaga(t, sagastate.Saga{Name: "checkout", ID: identity, Definition: identity}, sagastate.Call{Op: sagastate.Action})
	}
	in := operator.Instance{ID: "one", Subscriptions: []operator.Subscription{
		{Topic: "shop.saga.checkout.v1", SagaDefinition: "v1-b"},
		{Topic: "saga.checkout.v2"}, // does not report its definition
		{Topic: "saga.refund.v3", SagaDefinition: "v3-e"},
	}}
	must(t, metadata.Open[operator.Instance](d.store, metadata.Instances).Put(t.Context(), in.ID, in, time.Hour))
	want := []operator.SagaDefinition{
		{Identity: "v1-a", Unfinished: true, Served: true},
		{Identity: "v1-b", Running: true, Served: true},
		{Identity: "v1-c", Unfinished: true},
		{Identity: "v2-d", Unfinished: true, Served: true},
		{Identity: "v3-e", Unfinished: true},
	}
	if got, err := d.SagaDefinitions(t.Context(), "checkout"); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestAConfirmedRetryLeavesNewerSagasAlone(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.putStuck(t, 2, "checkout", "a")
	counted, err := d.RetrySagas(t.Context(), "", "", operator.Bulk{DryRun: true})
	must(t, err)
	d.putStuck(t, 2, "checkout", "b")
	confirmed := operator.Bulk{Most: counted.Done, Through: counted.Through}
	want(t, "the retry", 2, 0)(d.RetrySagas(t.Context(), "", "", confirmed))
	want(t, "its repetition", 0, 0)(d.RetrySagas(t.Context(), "", "", confirmed))
}

func TestAConfirmedRetryLeavesSagasThatHaveChangedSinceItsCount(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.putSaga(t, sagastate.Saga{Name: "checkout", ID: "older"}, sagastate.Call{Op: sagastate.Compensate})
	d.putStuck(t, 3, "checkout", "stuck")
	counted, err := d.RetrySagas(t.Context(), "", "", operator.Bulk{DryRun: true})
	must(t, err)
	for id, retries := range map[string]int{"older": 0, "stuck0": 1} {
		d.inSagaTx(t, func(store sagastore.Store, tx storage.Tx) error {
			return store.Change(t.Context(), tx, "checkout", id, func(s *sagastate.Saga) error {
				s.Steps[0].InFlight().Stuck = true
				s.Steps[0].InFlight().Retries = retries
				return nil
			})
		})
	}
	r, err := d.RetrySagas(t.Context(), "", "", operator.Bulk{Most: counted.Done, Through: counted.Through})
	if err != nil || r.Done != 2 || r.Changed != 2 || r.Refusals[0].ID != "older" || r.Refusals[1].ID != "stuck0" {
		t.Errorf("got %+v, %v", r, err)
	}
}
