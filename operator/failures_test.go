package operator_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

func (d *fixture) failWith(t *testing.T, n int, text string) {
	t.Helper()
	for _, id := range d.publish(t, n, "t", 0) {
		_, err := d.member.Settle(t.Context(), storage.Outcome{ID: id, Kind: storage.Fail, Attempt: 1, After: time.Hour, Error: text})
		must(t, err)
	}
}

func TestIDsWithoutADigitJoinTheirCause(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	for _, text := range []string{"no cus_aDtvligKiIPHWx", "no cus_QzKpWbnRtXyLmc", "no cus_9s6XKzkNRiz8i3", "no fk_OrderItems"} {
		d.failWith(t, 1, text)
	}
	found, err := d.Failures(t.Context(), stateIs())
	must(t, err)
	if len(found.Groups) != 2 || found.Groups[0].Cause != "no *" || found.Groups[0].Count != 3 {
		t.Errorf("there are %d groups, and the largest is %+v", len(found.Groups), found.Groups[0])
	}
	for cause, count := range map[string]int{"no *": 3, operator.Cause("no cus_aDtvligKiIPHWx"): 1, "no fk_OrderItems": 1} {
		want(t, cause, count, 0)(d.DeleteMatching(t.Context(), operator.Filter{Box: operator.Published, Cause: cause}, operator.Bulk{DryRun: true}))
	}
}

func TestALargeOldCauseIsFoundBehindManyRareOnes(t *testing.T) {
	t.Parallel()
	const frequent, rare = 2500, 3000
	d := newFixture(t)
	d.failWith(t, frequent, "timeout")
	for i := range rare {
		d.failWith(t, 1, fmt.Sprint("code ", i))
	}
	var all operator.Failures
	for more := true; more; more = all.Partial {
		page, err := d.FailuresAfter(t.Context(), stateIs(), all.Next)
		must(t, err)
		all.Add(page)
	}
	if len(all.Groups) != operator.MaxCauses || all.Total() != frequent+rare || all.Rest.Oldest.IsZero() {
		t.Errorf("%d groups and the rest %+v have %d messages", len(all.Groups), all.Rest, all.Total())
	}
	first, err := d.List(t.Context(), stateIs(), operator.Page{Oldest: true, Limit: 1})
	must(t, err)
	if g := all.Groups[0]; g.Count != frequent || !g.More || !g.Oldest.Equal(first.Messages[0].AddedAt) {
		t.Errorf("the largest group is %+v", g)
	}
}

func TestADryRunContinuesFromItsProgress(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.failed(t, 700, "t")
	var last operator.Result
	progress := operator.ProgressFunc(func(r operator.Result) { last = r })
	want(t, "all", 700, 0)(d.RetryMatching(t.Context(), stateIs(), operator.Bulk{DryRun: true, Progress: progress}))
	want(t, "the rest", 200, 0)(d.RetryMatching(t.Context(), stateIs(), operator.Bulk{DryRun: true, After: last.Next}))
	for _, b := range []operator.Bulk{{After: last.Next}, {DryRun: true, After: "x"}} {
		if _, err := d.RetryMatching(t.Context(), stateIs(), b); !errors.Is(err, operator.ErrInvalid) {
			t.Errorf("%+v: %v", b, err)
		}
	}
}
