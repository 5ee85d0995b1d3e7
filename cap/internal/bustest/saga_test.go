package bustest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// payment charges, and refunds unless it gets a signal within a minute.
func payment(j *journal) (saga.Definition[string], []subscribe.Subscription) {
	same := func(text string) string { return text }
	def := saga.Definition[string]{Name: "pay", FinishedTopic: "done", Steps: []saga.Step[string]{
		{Name: "charge", Action: saga.Call("charge", same, func(data *string, result string) { *data = result }), Compensate: saga.Send("refund", same)},
		{Name: "approve", Action: saga.Await[string, string](nil), Timeout: time.Minute},
	}}
	return def, []subscribe.Subscription{
		def.Coordinator(), saga.ParticipantWithResult("charge", echo),
		saga.Participant("refund", func(ctx context.Context, _ string) error {
			result, err := saga.ActionResult[string](ctx)
			return errors.Join(err, j.handle(ctx, result))
		}),
	}
}

func TestOneTopicEncryptsAWholeSaga(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		def, subs := payment(&j)
		bus := s.start(new(vault).in("", "refund"), subs...)
		for id, want := range map[string]saga.Status{"approved": saga.Completed, "late": saga.Compensated} {
			_, err := def.Start(s.as("acme"), bus, cap.NoTx, id, secret)
			s.must(err)
			pass(time.Second)
			stored, err := s.operator.Saga(s.Context(), "pay", id)
			s.must(err)
			marker, err := s.store.Sagas(s.Context(), storage.SagaQuery{Name: "#marker", ID: stored.Run + "/charge", Limit: 1})
			if text := fmt.Sprintf("%s %s %s", stored.Data, stored.Results, marker); err != nil || len(marker) != 1 || strings.Contains(text, secret) {
				s.Errorf("stored: %s, %v", text, err)
			}
			if want == saga.Completed {
				s.must(def.Signal(s.as("acme"), bus, cap.NoTx, id, "approve", secret))
			}
			if state, err := def.Wait(s.Context(), bus, id); err != nil || state.Status != want || state.Data != "re: "+secret {
				s.Errorf("%+v, %v", state, err)
			}
		}
		s.wantCalls(&j, "re: "+secret)
		s.wantNoSecret()
		if found, encrypted, err := s.operator.FindSagas(s.Context(), operator.SagaFilter{}, secret); err != nil || len(found) > 0 || encrypted != 2 {
			s.Errorf("the search has found %d sagas and counted %d encrypted ones, want 0 and 2: %v", len(found), encrypted, err)
		}
	})
}

func TestSagasOfTenantsWithoutKeys(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys vault
		def, subs := payment(new(journal))
		bus := s.start(keys.in(""), subs...)
		for _, name := range []string{"destroyed", "down", "fine"} {
			_, err := def.Start(s.as(name), bus, cap.NoTx, name, secret)
			s.must(err)
		}
		want := func(id string, status saga.Status, cause error) {
			s.Helper()
			if state, err := def.Get(s.Context(), bus, id); state.Status != status || !errors.Is(err, cause) {
				s.Errorf("%+v, %v; want %s, %v", state, err, status, cause)
			}
		}
		pass(time.Second)
		keys.errs.Store("destroyed", encryption.ErrKeyDestroyed)
		keys.errs.Store("down", errOutage)
		pass(2 * time.Minute)
		want("fine", saga.Compensated, nil)
		want("down", saga.Running, encryption.ErrUnavailable)
		want("destroyed", saga.NeedsAttention, encryption.ErrKeyDestroyed)
		keys.errs.Delete("down")
		_, err := s.operator.ResolveSaga(s.Context(), "pay", "destroyed", "charge", "the tenant has left")
		s.must(err)
		pass(time.Minute)
		want("down", saga.Compensated, nil)
		want("destroyed", saga.Compensated, encryption.ErrKeyDestroyed)
	})
}
