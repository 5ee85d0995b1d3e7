package operator_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

func TestAConfirmedChangeEndsAtTheLastCountedMessage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		state  operator.State
		change func(*operator.Operator, context.Context, operator.Filter, operator.Bulk) (operator.Result, error)
	}{
		"retry":   {operator.Failed, (*operator.Operator).RetryMatching},
		"requeue": {operator.Failed, (*operator.Operator).RequeueMatching},
		"delete":  {operator.Failed, (*operator.Operator).DeleteMatching},
		"cancel":  {operator.Delayed, (*operator.Operator).CancelMatching},
		"run now": {operator.Delayed, (*operator.Operator).RunNowMatching},
		"give up": {operator.Delayed, (*operator.Operator).GiveUpMatching},
		"erase":   {operator.Delayed, (*operator.Operator).EraseMatching},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newFixture(t)
			change := func(b operator.Bulk) (operator.Result, error) {
				return c.change(d.Operator, t.Context(), stateIs(c.state), b)
			}
			d.failed(t, 5, "t")
			d.publish(t, 5, "t", time.Hour)
			counted, err := change(operator.Bulk{DryRun: true, Most: 3})
			must(t, err)
			want(t, "the change", 3, 0)(change(operator.Bulk{Through: counted.Through}))
			want(t, "its repetition", 0, 0)(change(operator.Bulk{Through: counted.Through}))
			if _, err := change(operator.Bulk{Through: "0"}); !errors.Is(err, operator.ErrInvalid) {
				t.Errorf("an invalid position gives %v", err)
			}
		})
	}
}

func (d *fixture) settle(t *testing.T, list []storage.ID, o storage.Outcome) {
	t.Helper()
	for _, o.ID = range list {
		_, err := d.member.Settle(t.Context(), o)
		must(t, err)
	}
}

func TestAConfirmedChangeLeavesMessagesThatHaveComeToMatchSinceItsCount(t *testing.T) {
	t.Parallel()
	retry := storage.Outcome{Kind: storage.Retry, After: time.Hour}
	for name, c := range map[string]struct {
		outcome storage.Outcome
		state   operator.State
		change  func(*operator.Operator, context.Context, operator.Filter, operator.Bulk) (operator.Result, error)
	}{
		"retry":   {failure(), operator.Failed, (*operator.Operator).RetryMatching},
		"requeue": {failure(), operator.Failed, (*operator.Operator).RequeueMatching},
		"delete":  {failure(), operator.Failed, (*operator.Operator).DeleteMatching},
		"replay":  {success(), operator.Succeeded, (*operator.Operator).Replay},
		"run now": {retry, operator.Retrying, (*operator.Operator).RunNowMatching},
		"give up": {retry, operator.Retrying, (*operator.Operator).GiveUpMatching},
		"erase":   {retry, operator.Retrying, (*operator.Operator).EraseMatching},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { // no time passes between the count and what precedes and follows it
				d := newFixture(t)
				older := d.publish(t, 10, "older", 0)
				d.settle(t, d.publish(t, 20, "counted", 0), c.outcome)
				counted, err := c.change(d.Operator, t.Context(), stateIs(c.state), operator.Bulk{DryRun: true})
				must(t, err)
				d.settle(t, older, c.outcome)
				r, err := c.change(d.Operator, t.Context(), stateIs(c.state), operator.Bulk{Most: counted.Done, Through: counted.Through, ConfirmReplay: true})
				if err != nil || r.Done != 20 || r.Refused != 0 {
					t.Errorf("%d done and %d refused, %v", r.Done, r.Refused, err)
				}
				left, err := d.List(t.Context(), stateIs(c.state), operator.Page{})
				if err != nil || len(left.Messages) != 10 || left.Messages[0].Topic != "older" {
					t.Errorf("%d messages are left, %v", len(left.Messages), err)
				}
			})
		})
	}
}

// racingStore calls before just ahead of a change.
type racingStore struct {
	storage.Storage

	before func()
}

func (s racingStore) Change(ctx context.Context, a storage.Action, f storage.Filter) ([]storage.ID, error) {
	s.before()
	return s.Storage.Change(ctx, a, f)
}

func TestTheStatementLeavesAMessageThatChangesAfterItsListing(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	list := d.failed(t, 2, "t")
	failAgain := func() {
		want(t, "retry", 1, 0)(d.Retry(t.Context(), operator.Published, list[0].String()))
		_, err := d.member.TakeOver(t.Context(), storage.Query{IDs: list[:1]})
		must(t, err)
		d.settle(t, list[:1], failure())
	}
	op, err := operator.New(racingStore{d.store, failAgain}, operator.Config{})
	must(t, err)
	counted, err := op.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{DryRun: true})
	must(t, err)
	want(t, "delete", 1, 1)(op.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{Through: counted.Through}))
}

func TestMessagesThatTheCountHasRefusedAreNotDeleted(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	held := h.add("k", storage.Outcome{Kind: storage.Retry, After: storage.HoldFor(false)})
	calling := h.add("", storage.Outcome{Kind: storage.Fail, After: time.Hour, Callback: true})
	h.add("", failure())
	failed := operator.Filter{Box: h.box, States: []operator.State{operator.Failed}}
	counted, err := h.DeleteMatching(t.Context(), failed, operator.Bulk{DryRun: true})
	want(t, "count", 1, 2)(counted, err)
	want(t, "give up", 1, 0)(h.GiveUp(t.Context(), h.box, held.String()))
	_, err = h.owner.Settle(t.Context(), storage.Outcome{ID: calling, Kind: storage.CallbackDone})
	must(t, err)
	want(t, "delete", 1, 2)(h.DeleteMatching(t.Context(), failed, operator.Bulk{Most: counted.Done, Through: counted.Through}))
}

func TestAMessageThatWasOvertakenAtTheCountIsNotRetried(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	uncounted := h.add("a", failure())
	h.add("b", failure())
	later := failure()
	later.ID = h.add("a", storage.Outcome{})
	failed := operator.Filter{Box: h.box}
	counted, err := h.RetryMatching(t.Context(), failed, operator.Bulk{DryRun: true})
	want(t, "count", 1, 1)(counted, err)
	_, err = h.owner.Settle(t.Context(), later)
	must(t, err)
	r, err := h.RetryMatching(t.Context(), failed, operator.Bulk{Most: counted.Done, Through: counted.Through})
	if err != nil || r.Done != 1 || r.Changed != 1 || r.Refusals[0].ID != uncounted.String() {
		t.Errorf("got %+v, %v", r, err)
	}
}

func TestACountMayRefuseAnyNumberOfMessages(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(held []string) []string{
		"none changes":     func([]string) []string { return nil },
		"the first change": func(held []string) []string { return held[:100] },
		"the last changes": func(held []string) []string { return held[149:] },
		"all change":       func(held []string) []string { return held },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h := newHistory(t, operator.Received)
				h.add("", failure())
				var held []string
				for i := range 150 {
					held = append(held, h.add(strconv.Itoa(i), storage.Outcome{Kind: storage.Retry, After: storage.HoldFor(false)}).String())
				}
				for range 20 {
					h.add("", failure())
				}
				failed := operator.Filter{Box: h.box, States: []operator.State{operator.Failed}}
				counted, err := h.DeleteMatching(t.Context(), failed, operator.Bulk{DryRun: true})
				want(t, "count", 21, 150)(counted, err)
				givenUp := change(held)
				want(t, "give up", len(givenUp), 0)(h.GiveUp(t.Context(), h.box, givenUp...))
				want(t, "delete", 21, 150)(h.DeleteMatching(t.Context(), failed, operator.Bulk{Most: counted.Done, Through: counted.Through}))
				for _, id := range held {
					_, err := h.Read(t.Context(), h.box, id)
					must(t, err)
				}
			})
		})
	}
}

func TestAContinuedCountCoversManyOvertakenMessages(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	for range 350 {
		h.add("overtaken", failure())
		h.add("", failure())
	}
	h.add("overtaken", success())
	failed := operator.Filter{Box: h.box}
	var next string
	progress := operator.ProgressFunc(func(soFar operator.Result) { next = soFar.Next })
	want(t, "start", 350, 350)(h.RetryMatching(t.Context(), failed, operator.Bulk{DryRun: true, Progress: progress}))
	rest, err := h.RetryMatching(t.Context(), failed, operator.Bulk{DryRun: true, After: next})
	want(t, "rest", 100, 100)(rest, err)
	r, err := h.RetryMatching(t.Context(), failed, operator.Bulk{Through: rest.Through})
	if err != nil || r.Done != 350 || r.Overtaken != 350 {
		t.Errorf("%d done and %d overtaken, %v", r.Done, r.Overtaken, err)
	}
}

func TestAContinuedCountKeepsTheTimeOfItsStart(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	older := d.publish(t, 1, "t", 0)
	d.failed(t, 700, "t")
	var next string
	progress := operator.ProgressFunc(func(soFar operator.Result) { next = soFar.Next })
	want(t, "start", 700, 0)(d.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{DryRun: true, Progress: progress}))
	d.settle(t, older, failure())
	rest, err := d.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{DryRun: true, After: next})
	want(t, "rest", 200, 0)(rest, err)
	want(t, "delete", 700, 0)(d.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{Through: rest.Through}))
}

func TestFurtherAttemptsDoNotPreventGivingUpANamedMessage(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	f := operator.Filter{Box: operator.Published, IDs: d.publish(t, 1, "t", 0)}
	counted, err := d.GiveUpMatching(t.Context(), f, operator.Bulk{DryRun: true})
	must(t, err)
	d.settle(t, f.IDs, storage.Outcome{Kind: storage.Retry, After: time.Hour})
	want(t, "give up", 1, 0)(d.GiveUpMatching(t.Context(), f, operator.Bulk{Through: counted.Through}))
}

// parkedQueue has only the number of its messages.
type parkedQueue struct {
	operator.Parking

	parked int
}

func (*parkedQueue) Groups() []string { return []string{"g"} }

func (q *parkedQueue) CountParked(context.Context, string) (int, error) { return q.parked, nil }

func (q *parkedQueue) RetryAllParked(_ context.Context, _ string, most int, returned func(int)) error {
	q.parked -= most
	returned(most)
	return nil
}

func TestAConfirmedRetryOfParkedMessagesNeedsAllThatWereCounted(t *testing.T) {
	t.Parallel()
	queue := &parkedQueue{parked: 20}
	op, err := operator.New(newFixture(t).store, operator.Config{Parking: queue})
	must(t, err)
	counted, err := op.RetryAllParked(t.Context(), "g", operator.Bulk{DryRun: true})
	must(t, err)
	queue.parked += 5
	want(t, "the retry", 20, 0)(op.RetryAllParked(t.Context(), "g", operator.Bulk{Through: counted.Through}))
	want(t, "its repetition", 0, 5)(op.RetryAllParked(t.Context(), "g", operator.Bulk{Through: counted.Through}))
}

func TestFurtherAttemptsDoNotPreventChangingTheCountedMessages(t *testing.T) {
	t.Parallel()
	retry := storage.Outcome{Kind: storage.Retry, After: time.Hour}
	for name, change := range map[string]func(*operator.Operator, context.Context, operator.Filter, operator.Bulk) (operator.Result, error){
		"give up": (*operator.Operator).GiveUpMatching,
		"erase":   (*operator.Operator).EraseMatching,
		"run now": (*operator.Operator).RunNowMatching,
	} {
		for _, n := range []int{60, 3000} {
			t.Run(name+"/"+strconv.Itoa(n), func(t *testing.T) {
				t.Parallel()
				d := newFixture(t)
				var counted, others []storage.ID
				for i, id := range d.publish(t, 2*n+2, "t", 0) {
					if i%2 == 1 {
						counted = append(counted, id)
					} else {
						others = append(others, id)
					}
				}
				d.settle(t, counted, retry)
				count, err := change(d.Operator, t.Context(), stateIs(operator.Retrying), operator.Bulk{DryRun: true})
				want(t, "count", n+1, 0)(count, err)
				d.settle(t, counted[:1], success())
				d.settle(t, counted[1:], retry)
				d.settle(t, others, retry)
				want(t, name, n, 0)(change(d.Operator, t.Context(), stateIs(operator.Retrying), operator.Bulk{Most: count.Done, Through: count.Through}))
				if m, err := d.Read(t.Context(), operator.Published, counted[0].String()); err != nil || m.State != operator.Succeeded || m.Erased {
					t.Errorf("the message that has succeeded is %+v, %v", m, err)
				}
			})
		}
	}
}

func TestAMessageThatIsAttemptedDuringTheCountIsGivenUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFixture(t)
		retrying := d.publish(t, 60, "t", 0)
		attempt := func() { d.settle(t, retrying, storage.Outcome{Kind: storage.Retry, After: time.Second}) }
		attempt()
		b := operator.Bulk{DryRun: true, Progress: operator.ProgressFunc(func(operator.Result) { attempt() })}
		count, err := d.GiveUpMatching(t.Context(), stateIs(operator.Retrying), b)
		want(t, "count", 60, 0)(count, err)
		attempt()
		want(t, "give up", 60, 0)(d.GiveUpMatching(t.Context(), stateIs(operator.Retrying), operator.Bulk{Most: count.Done, Through: count.Through}))
	})
}

func TestThousandsOfScatteredMessagesAreGivenUpAfterFurtherAttempts(t *testing.T) {
	t.Parallel()
	const counted = 5947
	d := newFixture(t)
	all := d.publish(t, 20_000, "t", 0)
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] }) //nolint:gosec // a fixed scattering
	retry := storage.Outcome{Kind: storage.Retry, After: time.Hour}
	d.settle(t, all[:counted], retry)
	count, err := d.GiveUpMatching(t.Context(), stateIs(operator.Retrying), operator.Bulk{DryRun: true})
	want(t, "count", counted, 0)(count, err)
	d.settle(t, all, retry)
	want(t, "give up", counted, 0)(d.GiveUpMatching(t.Context(), stateIs(operator.Retrying), operator.Bulk{Through: count.Through}))
}

func TestACountOfNothingConfirmsNothing(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	count, err := d.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{DryRun: true})
	want(t, "count", 0, 0)(count, err)
	d.failed(t, 3, "t")
	want(t, "delete", 0, 0)(d.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{Most: count.Done, Through: count.Through}))
}

func TestADamagedCountChangesNothing(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.failed(t, 3, "t")
	count, err := d.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{DryRun: true})
	must(t, err)
	r, err := d.DeleteMatching(t.Context(), stateIs(operator.Failed), operator.Bulk{Through: count.Through[:len(count.Through)-3]})
	if !errors.Is(err, operator.ErrInvalid) || r.Done != 0 {
		t.Errorf("got %+v, %v", r, err)
	}
}

func TestAConfirmedChangeSaysWhatBecameOfTheOtherMessages(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	retry := storage.Outcome{Kind: storage.Retry, After: time.Hour}
	uncounted := d.publish(t, 5, "t", 0)
	counted := d.publish(t, 728, "t", 0)
	d.settle(t, counted, retry)
	count, err := d.GiveUpMatching(t.Context(), stateIs(operator.Retrying), operator.Bulk{DryRun: true})
	must(t, err)
	d.settle(t, uncounted, retry)
	d.settle(t, counted[3:7], failure())
	want(t, "delete", 1, 0)(d.Delete(t.Context(), operator.Published, counted[3].String()))
	want(t, "run now", 1, 0)(d.RunNow(t.Context(), operator.Published, counted[7].String()))
	d.settle(t, counted[8:], success())
	r, err := d.GiveUpMatching(t.Context(), stateIs(operator.Retrying), operator.Bulk{Most: count.Done, Through: count.Through})
	want(t, "give up", 3, 0)(r, err)
	if r.Departed != (operator.Departed{Succeeded: 720, Failed: 3, Unfinished: 1, Deleted: 1}) {
		t.Errorf("the others are %+v", r.Departed)
	}
}

func TestOnlyTheOvertakenMessagesOfTheCountRunOutOfOrder(t *testing.T) {
	t.Parallel()
	for _, box := range []operator.Box{operator.Received, operator.Published} {
		for _, included := range []bool{false, true} {
			t.Run(box.String()+"/included in the count: "+strconv.FormatBool(included), func(t *testing.T) {
				t.Parallel()
				h := newHistory(t, box)
				var failed []storage.ID
				for i := range 10 {
					failed = append(failed, h.add(strconv.Itoa(i), failure()))
				}
				later := h.add("0", success())
				f := operator.Filter{Box: box}
				count, err := h.RetryMatching(t.Context(), f, operator.Bulk{DryRun: true, ConfirmOvertaken: included})
				must(t, err)
				if named := append(count.Refusals, count.Overrides...); len(named) != 1 || named[0].ID != failed[0].String() || (count.Overridden == 1) != included {
					t.Fatalf("the count is %+v", count)
				}
				for i := 1; i <= 5; i++ {
					h.add(strconv.Itoa(i), success())
				}
				r, err := h.RetryMatching(t.Context(), f, operator.Bulk{Through: count.Through, ConfirmOvertaken: true})
				want(t, "retry", 5, 5)(r, err)
				for i, id := range failed {
					if m, err := h.Read(t.Context(), box, id.String()); err != nil || (m.State == operator.Failed) != (1 <= i && i <= 5) {
						t.Errorf("message %d is %+v, %v", i, m, err)
					}
				}
				e, _, err := h.AuditEntry(t.Context(), r.AuditID)
				must(t, err)
				if got := e.Result.Overrides; e.Result.Overridden != 1 || len(got) != 1 || got[0].ID != failed[0].String() || got[0].LaterID != later.String() {
					t.Errorf("the audit log has %+v", e.Result)
				}
			})
		}
	}
}
