package perpool

import (
	"errors"
	"runtime"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testwait"
)

type pool struct{ _ [64]byte }

type value struct{ closes int }

var errClosed = errors.New("closed")

func (v *value) Close() error {
	v.closes++
	return errClosed
}

func newValue() *value { return &value{} }

func TestValueIsSharedUntilItsLastUserLeaves(t *testing.T) {
	t.Parallel()
	var values Values[pool, *value]
	p := new(pool)
	first, leaveFirst := values.Join(p, newValue)
	runtime.GC()
	second, leaveSecond := values.Join(p, newValue)
	if second != first {
		t.Fatal("two users of one pool have separate values")
	}
	if other, _ := values.Join(new(pool), newValue); other == first {
		t.Error("another pool has the same value")
	}
	if err := errors.Join(leaveFirst(), leaveFirst()); err != nil || first.closes > 0 {
		t.Errorf("the value was closed while it had a user: %v", err)
	}
	if err := leaveSecond(); !errors.Is(err, errClosed) || first.closes != 1 {
		t.Errorf("the last user has closed the value %d times, with the result %v", first.closes, err)
	}
	if later, _ := values.Join(p, newValue); later == first {
		t.Error("a new user has got the closed value")
	}
	runtime.KeepAlive(leaveSecond)
}

func TestPoolWhoseUserNeverLeavesIsForgotten(t *testing.T) {
	t.Parallel()
	var values Values[pool, *value]
	values.Join(new(pool), newValue)
	testwait.Eventually(t, "the pool is forgotten", func() bool {
		runtime.GC()
		values.mu.Lock()
		defer values.mu.Unlock()
		return len(values.of) == 0
	})
}
