package nilcheck_test

import (
	"testing"

	"github.com/capbus/gocap/internal/util/nilcheck"
)

func TestNilValuesInAnInterface(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value               any
		isNil, isNilPointer bool
	}{
		{nil, true, true},
		{(*int)(nil), true, true},
		{(func())(nil), true, false},
		{map[int]int(nil), true, false},
		{(chan int)(nil), true, false},
		{[]int(nil), true, false},
		{[]int{}, false, false},
		{new(int), false, false},
		{struct{}{}, false, false},
	} {
		if got := nilcheck.IsNil(c.value); got != c.isNil {
			t.Errorf("IsNil(%#v) is %t", c.value, got)
		}
		if got := nilcheck.IsNilPointer(c.value); got != c.isNilPointer {
			t.Errorf("IsNilPointer(%#v) is %t", c.value, got)
		}
	}
}
