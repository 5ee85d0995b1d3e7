package callsite

import "testing"

func TestOnlyAKnownGoroutineIsNestedUntilItsOuterCallLeaves(t *testing.T) {
	t.Parallel()
	var n Nesting
	enter := func(goroutine uint64, want bool) (leave func()) {
		t.Helper()
		nested, leave := n.Enter(goroutine)
		if nested != want {
			t.Errorf("goroutine %d is nested: %t, want %t", goroutine, nested, want)
		}
		return leave
	}
	enter(0, false)
	enter(0, false)

	leaveOuter := enter(7, false)
	enter(8, false)
	enter(7, true)()
	enter(7, true)()
	leaveOuter()
	enter(7, false)
}
