package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// drawTargets selects messages by their number, because the rows are not known in advance.
func drawTargets(d dice) (text string, targets func(*world) []*delivery) {
	divisor := oneOf(d, 2, 5, 11)
	remainder := d.IntN(divisor)
	return fmt.Sprintf("the messages numbered %dn+%d", divisor, remainder), func(w *world) []*delivery {
		return filter(w.deliveries, func(d *delivery) bool { return d.hasOwnRow() && d.msg.number%divisor == remainder })
	}
}

// rowAction is a method of operator.Operator that changes rows.
type rowAction func(*operator.Operator, context.Context, operator.Box, ...string) (operator.Result, error)

func drawWithdrawal(d dice, _ *scenario) (string, action) {
	text, targets := drawTargets(d)
	verb, how := "give up ", (*operator.Operator).GiveUp
	if d.percent(50) {
		verb, how = "erase ", (*operator.Operator).Erase
	}
	return verb + text, func(ctx context.Context, w *world) {
		var actions sync.WaitGroup
		for _, d := range targets(w) {
			actions.Go(func() { w.withdraw(ctx, d, how) })
		}
		actions.Wait()
	}
}

func drawRequeue(d dice, _ *scenario) (string, action) {
	text, targets := drawTargets(d)
	return "requeue " + text, func(ctx context.Context, w *world) {
		for _, d := range targets(w) {
			w.requeue(ctx, d)
		}
	}
}

func drawPause(d dice, sc *scenario) (string, action) {
	group, length := oneOf(d, sc.subscriptions...).group, d.upTo(20*time.Second)
	return fmt.Sprintf("pause group %s for %v", group, length), func(ctx context.Context, w *world) {
		defer w.disturb(pause)()
		_, err := w.operator.Pause(ctx, group, operator.PauseOptions{})
		if errors.Is(err, operator.ErrUnknownGroup) { // No instance of it is running.
			return
		}
		w.expectNoError("pause", err)
		time.Sleep(length)
		if _, err = w.operator.Resume(ctx, group); !errors.Is(err, operator.ErrUnknownGroup) {
			w.expectNoError("resume", err)
		}
		time.Sleep(5 * time.Second) // Instances read the pauses at this interval.
	}
}

func drawCancellation(dice, *scenario) (string, action) {
	return "cancel the delayed messages, and abort every third saga", func(ctx context.Context, w *world) {
		for _, m := range w.messages {
			if m.startsSaga() && m.number%3 == 0 {
				_, _ = w.operator.AbortSaga(ctx, sagaName, m.id(), "cancelled") // It may be too early or too late.
			} else if m.delay > 0 {
				result, err := w.operator.Cancel(ctx, m.id())
				if w.expectNoError("cancel", err); result.Done > 0 {
					w.locked(func() { w.publications[m.number].cancelled = true })
				}
			}
		}
	}
}

// change applies an action to the row of d, and reports whether that changed it.
func (w *world) change(ctx context.Context, d *delivery, how rowAction) bool {
	var row *storage.Row
	w.locked(func() { row = w.rowOf(ctx, d) })
	if row == nil {
		return false
	}
	result, err := how(w.operator, ctx, operator.Received, row.ID.String())
	w.expectNoError("change a row", err)
	return result.Done > 0
}

func (w *world) withdraw(ctx context.Context, d *delivery, how rowAction) {
	begun := w.now()
	if w.change(ctx, d, how) {
		w.locked(func() { d.withdrawals = append(d.withdrawals, period{begun, w.now()}) })
	}
}

func (w *world) requeue(ctx context.Context, d *delivery) {
	if w.change(ctx, d, editOrRequeue) {
		w.locked(func() { d.requeues = append(d.requeues, w.now()) })
	}
}

// editOrRequeue adds a space to the JSON body of a failed message, once. It requeues all other messages.
func editOrRequeue(op *operator.Operator, ctx context.Context, box operator.Box, ids ...string) (operator.Result, error) { //nolint:revive // a rowAction
	if m, err := op.Read(ctx, box, ids[0]); err == nil && m.CheckEditable() == nil && !m.Edited && json.Valid(m.Body) {
		return op.EditAndRetry(ctx, m.ID, operator.Edit{Digest: m.BodyDigest(), Body: slices.Concat(m.Body, []byte(" "))})
	}
	return op.Requeue(ctx, box, ids...)
}

// releaseKey retries every other held message once, and gives up the others.
func (w *world) releaseKey(ctx context.Context, d *delivery) {
	var retry bool
	w.locked(func() { retry = d.msg.number%2 == 0 && len(d.requeues) == 0 && d.msg.behavior != poison })
	if retry {
		w.requeue(ctx, d)
	} else {
		w.withdraw(ctx, d, (*operator.Operator).GiveUp)
	}
}
