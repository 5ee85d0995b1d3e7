package purge_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/util/purge"
)

func TestOnlyASlowFailureShrinksTheBatch(t *testing.T) {
	t.Parallel()
	errFailed := errors.New("failed")
	for name, c := range map[string]struct {
		fits      int
		failAfter time.Duration
		limits    []int
		deleted   int
		err       error
	}{
		"no failure":    {fits: 1000, limits: []int{1000}, deleted: 25},
		"a time limit":  {fits: 50, failAfter: 2 * time.Second, limits: []int{1000, 100, 10, 10, 10}, deleted: 25},
		"nothing fits":  {failAfter: 2 * time.Second, limits: []int{1000, 100, 10, 1}, err: errFailed},
		"a quick error": {limits: []int{1000}, err: errFailed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var limits []int
				left := 25
				deleted, err := purge.All(t.Context(), 1000, func(_ context.Context, limit int) (int, error) {
					limits = append(limits, limit)
					if limit > c.fits {
						time.Sleep(c.failAfter)
						return 0, errFailed
					}
					n := min(left, limit)
					left -= n
					return n, nil
				})
				if deleted != c.deleted || !errors.Is(err, c.err) || !slices.Equal(limits, c.limits) {
					t.Errorf("deleted %d with the limits %v: %v", deleted, limits, err)
				}
			})
		})
	}
}
