package operator_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

func TestChangesAreAudited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFixture(t)
		d.failed(t, 3, "a")
		id := d.failed(t, 1, "b")[0].String()
		f := operator.Filter{Box: operator.Published, Topic: "a"}
		want(t, "dry run", 3, 0)(d.RetryMatching(t.Context(), f, operator.Bulk{DryRun: true}))
		want(t, "retry", 3, 0)(d.As("first").RetryMatching(t.Context(), f, operator.Bulk{}))
		want(t, "nothing left", 0, 0)(d.RetryMatching(t.Context(), f, operator.Bulk{}))
		time.Sleep(2 * time.Hour) // the call that changed nothing expires
		want(t, "delete", 1, 0)(d.As("second").Delete(t.Context(), operator.Published, id))

		log, err := d.Audit(t.Context(), "", 10)
		if err != nil || len(log) != 2 {
			t.Fatalf("%+v, %v", log, err)
		}
		if e := log[0]; e.Actor != "second" || e.Action != operator.ActionDelete || !strings.Contains(e.Target, id) || !e.Time.Equal(time.Now()) {
			t.Errorf("newest: %+v", e)
		}
		older, err := d.Audit(t.Context(), log[0].ID, 1)
		must(t, err)
		if e := older[0]; e.Actor != "first" || e.Action != operator.ActionRetry || e.Result.Done != 3 || !e.Finished || !strings.Contains(e.Target, `topic="a"`) {
			t.Errorf("oldest: %+v", e)
		}
	})
}

type unwritableAudit struct{ *memstore.Store }

func (unwritableAudit) PutEntry(context.Context, storage.Entry, time.Duration) error {
	return errors.New("disk full")
}

func TestNoChangeWithoutItsAuditEntry(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	id := d.failed(t, 1, "a")[0].String()
	op, err := operator.New(unwritableAudit{d.store}, operator.Config{})
	must(t, err)
	if _, err := op.Delete(t.Context(), operator.Published, id); err == nil || len(d.store.Records(storage.Outbox)) != 1 {
		t.Errorf("the message was deleted: %v", err)
	}
}

func TestReplayIsConfirmedAndLeavesNewMessagesAlone(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	succeed := func(operator.Result) {
		_, err := d.member.Settle(t.Context(), storage.Outcome{ID: d.publish(t, 1, "a", 0)[0], Kind: storage.Succeed, After: time.Hour})
		must(t, err)
	}
	succeed(operator.Result{})
	d.failed(t, 1, "a")
	if _, err := d.Replay(t.Context(), stateIs(), operator.Bulk{}); !errors.Is(err, operator.ErrNotConfirmed) {
		t.Errorf("without confirmation: %v", err)
	}
	want(t, "replay", 1, 0)(d.Replay(t.Context(), stateIs(), operator.Bulk{ConfirmReplay: true, Progress: operator.ProgressFunc(succeed)}))
}
