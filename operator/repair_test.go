package operator_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

func TestAnErasedMessageIsNotNamedAsTheLaterOne(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	unknown, overtaken := h.add("a", failure()), h.add("b", failure())
	erased := h.add("c", success())
	later := h.add("b", success())
	want(t, "erase", 1, 0)(h.Erase(t.Context(), h.box, erased.String()))
	r, err := h.Retry(t.Context(), h.box, unknown.String(), overtaken.String())
	want(t, "retry", 0, 2)(r, err)
	if got := r.Refusals[0]; !got.Overtaken || got.LaterID != "" || !strings.Contains(got.Why, "cannot tell") {
		t.Errorf("the refusal without a known later message is %+v", got)
	}
	if got := r.Refusals[1]; got.LaterID != later.String() {
		t.Errorf("the refusal with a later message is %+v", got)
	}
}

func TestListOvertakenListsThemAll(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	var overtaken []storage.ID
	for i := range 275 {
		overtaken = append(overtaken, h.add("k", failure()))
		h.add(strconv.Itoa(i), failure())
	}
	later := h.add("k", success())
	var listed []operator.Refusal
	for after, more := "", true; more; more = after != "" {
		l, err := h.ListOvertaken(t.Context(), operator.Filter{Box: h.box}, after)
		must(t, err)
		listed = append(listed, l.Messages...)
		after = l.Next
	}
	if len(listed) != len(overtaken) {
		t.Fatalf("%d messages are listed", len(listed))
	}
	for i, m := range listed {
		if m.ID != overtaken[i].String() || m.LaterID != later.String() {
			t.Errorf("message %d is %+v", i, m)
		}
	}
}

func TestAWrongDigestNamesBothCauses(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	r, err := h.EditAndRetry(t.Context(), h.add("", failure()).String(), operator.Edit{Digest: "wrong", Body: []byte("2")})
	want(t, "edit", 0, 1)(r, err)
	if got := r.Refusals[0]; !errors.Is(got.Err, operator.ErrChanged) || !strings.Contains(got.Why, "digest is wrong") || !strings.Contains(got.Why, "has edited") {
		t.Errorf("the refusal is %+v", got)
	}
}

func TestADueMessageIsNotTakenFromAnInstanceThatMayRunIt(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	id := h.add("k", storage.Outcome{Kind: storage.Retry}).String()
	m, err := h.Read(t.Context(), h.box, id)
	must(t, err)
	wantInWork := func(r operator.Result, err error) {
		t.Helper()
		if err != nil || !errors.Is(r.Err(), operator.ErrInWork) {
			t.Errorf("got %+v, %v", r, err)
		}
	}
	edit := operator.Edit{Digest: m.BodyDigest(), Body: []byte("2")}
	wantInWork(h.EditAndRetry(t.Context(), id, edit))
	want(t, "give up", 1, 0)(h.GiveUp(t.Context(), h.box, id))
	wantInWork(h.EditAndRetry(t.Context(), id, edit))
	wantInWork(h.Retry(t.Context(), h.box, id))
	wantInWork(h.Delete(t.Context(), h.box, id))
}

// cutStore loses its database at the second change.
type cutStore struct {
	storage.Storage

	changes atomic.Int64
	cut     atomic.Bool
}

var errCut = errors.New("connection refused")

func (s *cutStore) Change(ctx context.Context, a storage.Action, f storage.Filter) ([]storage.ID, error) {
	if s.changes.Add(1) == 2 {
		s.cut.Store(true)
		return nil, errCut
	}
	return s.Storage.Change(ctx, a, f)
}

func (s *cutStore) PutEntry(ctx context.Context, e storage.Entry, keep time.Duration) error {
	if s.cut.Load() {
		return errCut
	}
	return s.Storage.PutEntry(ctx, e, keep)
}

func TestTheAuditLogKeepsTheCountOfAChangeThatLosesItsDatabase(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{0, time.Hour} {
		t.Run(wait.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFixture(t)
				d.failed(t, 700, "t")
				store := &cutStore{Storage: d.store}
				op, err := operator.New(store, operator.Config{})
				must(t, err)
				defer time.AfterFunc(5*time.Minute, func() { store.cut.Store(false) }).Stop()
				r, err := op.WithAuditWait(wait).DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{})
				if !errors.Is(err, errCut) {
					t.Fatalf("the change gives %v", err)
				}
				e, _, err := d.AuditEntry(t.Context(), r.AuditID)
				if err != nil || e.Result.Done != 500 || !e.IsLowerBound() || e.Finished != (wait > 0) {
					t.Errorf("the entry is %+v, %v", e, err)
				}
			})
		})
	}
}
