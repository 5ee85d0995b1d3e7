package enginetest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestAnEditedForeignMessageKeepsItsIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, body string) error {
			if body != "good" {
				return subscribe.Reject(errors.New("wrong value"))
			}
			return j.Handler(ctx, body)
		}))
		op, err := r.Operator()
		testrig.MustDo(t, err)
		send := func(body string) {
			testrig.MustDo(t, errors.Join(r.Queue.Send(t.Context(), []*transport.Message{{ID: "1", Topic: "t", Body: []byte(body)}})...))
			testrig.Elapse(5 * time.Second)
		}
		send(`"bad"`)
		id := r.Row(t, storage.Inbox).ID.String()
		edit := func(from, to string, want error) {
			result, err := op.EditAndRetry(t.Context(), id, operator.Edit{Digest: wire.BodyDigest([]byte(from)), Body: []byte(to)})
			if err != nil || !errors.Is(result.Err(), want) {
				t.Fatalf("editing %s to %s gives %+v, %v", from, to, result, err)
			}
			testrig.Elapse(5 * time.Second)
		}
		edit(`"bad"`, `"worse"`, nil)
		edit(`"bad"`, `"good"`, operator.ErrChanged)
		edit(`"worse"`, `"good"`, nil)
		edit(`"good"`, `"better"`, operator.ErrNotFailed)
		send(`"bad"`)
		r.Row(t, storage.Inbox) // still the only one
		j.Want(t, "good")
		send(`"another"`)
		if failures := strings.Join(failuresOf(r), "\n"); strings.Count(failures, "same id") != 1 {
			t.Errorf("the failures are %s", failures)
		}
	})
}

func TestAnEditKeepsTheIDsDerivedFromAForeignMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		shipped := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("paid", shipped.Handler), subscribe.To("t", func(ctx context.Context, body string) error {
			if err := cap.Publish(ctx, cap.NoTx, "paid", "order", cap.WithDerivedID("")); err != nil || body == "good" {
				return err
			}
			return subscribe.Reject(errors.New("wrong value"))
		}))
		op, err := r.Operator()
		testrig.MustDo(t, err)
		body := []byte(`"bad"`)
		testrig.MustDo(t, errors.Join(r.Queue.Send(t.Context(), []*transport.Message{{ID: "1", Topic: "t", Body: body}})...))
		testrig.Elapse(5 * time.Second)
		result, err := op.EditAndRetry(t.Context(), r.Store.Records(storage.Inbox)[0].ID.String(), operator.Edit{Digest: wire.BodyDigest(body), Body: []byte(`"good"`)})
		testrig.MustDo(t, errors.Join(err, result.Err()))
		testrig.Elapse(5 * time.Second)
		shipped.Want(t, "order")
	})
}
