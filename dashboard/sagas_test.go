package dashboard_test

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// putSaga stores a saga "checkout" whose step "stock" has one call, and returns its page.
func (s *site) putSaga(saga sagastate.Saga, call sagastate.Call) (page string) {
	s.Helper()
	saga.Name, saga.Run, saga.Steps = "checkout", cap.NewID(), []sagastate.Step{{Name: "stock", Calls: []sagastate.Call{call}}}
	if saga.Status == "" {
		saga.Status = sagastore.ActiveStatus(&saga)
	}
	record, err := sagastore.Record(&saga)
	must(s.T, err)
	must(s.T, s.store.MigrateSagas(s.Context()))
	tx, err := s.store.Begin(s.Context())
	must(s.T, err)
	_, err = s.store.InsertSaga(s.Context(), tx.Value(), record)
	must(s.T, err)
	must(s.T, tx.Commit())
	return "saga?name=checkout&id=" + saga.ID
}

func (s *site) wantParts(page string, parts ...string) {
	s.Helper()
	for _, part := range parts {
		if !strings.Contains(page, part) {
			s.Errorf("the page lacks %q:\n%s", part, page)
		}
	}
}

func (s *site) wantNone(page string, parts ...string) {
	s.Helper()
	for _, part := range parts {
		if strings.Contains(page, part) {
			s.Errorf("the page has %q:\n%s", part, page)
		}
	}
}

// wantReadOnly checks that a viewer is not offered a page's change, and cannot apply it.
func (s *site) wantReadOnly(target, change string) {
	s.Helper()
	w := s.do("guest", "GET", target)
	s.wantStatus(w, http.StatusOK, "viewer at "+target)
	s.wantNone(w.Body.String(), `"apply?`, `"confirm?`)
	s.wantStatus(s.do("guest", "POST", change), http.StatusForbidden, "viewer at "+change)
}

func TestASagaIsAborted(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const form = "apply?action=abort"
		target := s.putSaga(sagastate.Saga{ID: "a", Definition: "v1-a"}, sagastate.Call{Op: sagastate.Action})
		abort := s.find(s.get(target, `name="reason" required`), form)
		s.wantReadOnly(target, abort+"&reason=fraud")
		s.wantStatus(s.do("ops", "POST", abort), http.StatusBadRequest, "no reason")
		s.open("POST", abort+"&reason=fraud", "badge refused", "start a coordinator that has it")

		inTx := func(ctx context.Context, f func(context.Context, storage.Tx) error) error {
			tx, err := s.store.Begin(ctx)
			must(s.T, err)
			return errors.Join(f(ctx, tx), tx.Commit())
		}
		definition := sagastore.Definition{Identity: "v1-a", Abort: []sagastore.AbortRule{sagastore.AbortCompensates}}
		must(s.T, sagastore.Store{SagaStore: s.store}.Register(s.Context(), inTx, "checkout", definition))
		s.wantNone(s.open("POST", abort+"&reason=fraud", "badge compensating", "<dt>Aborted</dt><dd>fraud</dd>"), form)
		s.get("audit?lang=zh", "中止 Saga", "fraud")

		target = s.putSaga(sagastate.Saga{ID: "b", Status: sagastate.Completed, Aborted: "fraud"}, sagastate.Call{Op: sagastate.Action, Outcome: sagastate.Aborted})
		s.wantNone(s.get(target, "came too late"), form)
		s.get(target+"&lang=zh", `<span class="badge aborted">已中止`)
	})
}

func TestAStepThatTheCallerHasDoneIsMarked(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const mark, bar = "Done by the caller", `<svg class="succeeded"`
		call := sagastate.Call{Op: sagastate.Action, Outcome: sagastate.Succeeded}
		s.wantNone(s.get(s.putSaga(sagastate.Saga{ID: "sent"}, call), bar), mark)

		call.BeforeStart = true
		target := s.putSaga(sagastate.Saga{ID: "done"}, call)
		s.wantNone(s.get(target, "badge succeeded", mark), bar)
		s.get(target+"&lang=zh", "由调用方在 Saga 启动前完成")
	})
}

func TestOnlyAHaltedCallIsSafeToDoByHand(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const safe, yourself, undone = "it is safe", "work yourself", "then compensated"
		for i, c := range []struct {
			call         sagastate.Call
			want, absent []string
		}{
			{sagastate.Call{Op: sagastate.Compensate, Halted: true}, []string{safe, yourself}, []string{undone}},
			{sagastate.Call{Op: sagastate.Cancel, Halted: true}, []string{"No command can still run", undone}, []string{yourself}},
			{sagastate.Call{Op: sagastate.Cancel, Ran: true}, []string{"do not repeat it"}, []string{safe, yourself, undone}},
			{sagastate.Call{Op: sagastate.Action, Error: sagastate.UnusableResult}, []string{"do not repeat it"}, []string{safe, yourself}},
			{sagastate.Call{Op: sagastate.Compensate}, []string{"restore the participant and retry"}, []string{safe, yourself}},
		} {
			c.call.Stuck = true
			page := s.get(s.putSaga(sagastate.Saga{ID: strconv.Itoa(i)}, c.call), c.want...)
			s.wantNone(page, c.absent...)
			s.find(page, "apply?action=retry")
		}
	})
}

func TestConflictsAreResolvedInOrder(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const form = "apply?action=resolve"
		conflicts := []sagastate.Conflict{{Step: "stock", Problem: "it ran twice"}, {Step: "stock", Problem: "it came late"}}
		target := s.putSaga(sagastate.Saga{ID: "a", Conflicts: conflicts}, sagastate.Call{Op: sagastate.Compensate, Stuck: true})
		page := s.get(target, "it ran twice", "it came late", "above first")
		for left := 3; left > 0; left-- { // the call, then each conflict
			if forms := strings.Count(page, form); forms != 1 || strings.Contains(page, "apply?action=retry") != (left == 3) {
				s.Fatalf("%d problems are left, with %d forms:\n%s", left, forms, page)
			}
			resolve := s.find(page, form) + "&note=corrected"
			s.wantReadOnly(target, resolve)
			page = s.open("POST", resolve)
		}
		s.wantNone(s.get(target, "badge resolved"), form)
	})
}

func TestSagasAreRetriedByCause(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		stuck := func(id, text string) string {
			return s.putSaga(sagastate.Saga{ID: id}, sagastate.Call{Op: sagastate.Compensate, Stuck: true, Error: text})
		}
		for i := range 150 {
			stuck(strconv.Itoa(i), "shelf "+strconv.Itoa(i)+" is <b>locked")
		}
		other := stuck("other", "closed")
		page := s.get("sagas", `alarm">150<`, "shelf * is &lt;b&gt;locked", `alarm">1<`)
		confirm := s.find(page, "confirm?")
		apply := s.find(s.get(confirm, `id="count">150<`, `name="most" value="150"`, `href="sagas">Back<`), "apply?")
		s.wantReadOnly("sagas", apply+"&most=150")
		s.wantStatus(s.do("guest", "GET", confirm), http.StatusForbidden, "viewer")
		s.wantStatus(s.do("ops", "POST", apply), http.StatusBadRequest, "no confirmed number")
		s.wantStatus(s.do("ops", "POST", apply+"&most=150&id=other"), http.StatusBadRequest, "an unknown filter")
		s.wantNone(s.get("sagas?status=completed")+s.get("sagas?name=refund"), "Retry all")

		late := stuck("late", "shelf 7 is <b>locked")
		s.open("POST", apply+"&most=150", `id="count">150<`, "badge finished")
		s.get("saga?name=checkout&id=149", "badge running")
		s.get(late, "badge attention")
		s.get(other, "badge attention")
		s.get("audit?lang=zh", "批量重试 Saga", "ops (dashboard)")

		for _, letter := range "abcdefghi" {
			stuck(string(letter), string(letter))
		}
		if got := strings.Count(s.get("sagas", "Only the most frequent causes"), "Retry all"); got != 10 {
			s.Errorf("%d causes are shown, want 10", got)
		}
	})
}
