package limit

import (
	"slices"
	"testing"
)

func TestSharesAddUpToTheLimitAndAreEven(t *testing.T) {
	t.Parallel()
	for n := range 12 {
		for wishes := range 5 * 5 * 5 {
			claims := []claim{{name: "a", Wanted: wishes % 5, Turn: 2}, {name: "b", Wanted: wishes / 5 % 5, Turn: 1}, {name: "c", Wanted: wishes / 25, Turn: 1}}
			var shares [3]int
			var spare int
			for i, c := range claims {
				shares[i], spare = fairShare(n, c, slices.Delete(slices.Clone(claims), i, i+1))
			}
			for i, c := range claims {
				deprived := shares[i] < c.Wanted && (spare > 0 || shares[i] < slices.Max(shares[:])-1)
				if deprived || shares[i] > c.Wanted || shares[0]+shares[1]+shares[2]+spare != n {
					t.Fatalf("%d permits for %+v are divided as %v, with %d spare", n, claims, shares, spare)
				}
			}
		}
	}
}

func TestRemainderGoesToTheLowestTurn(t *testing.T) {
	t.Parallel()
	if share, _ := fairShare(1, claim{name: "b", Wanted: 1, Turn: 1}, []claim{{name: "a", Wanted: 1, Turn: 2}}); share != 1 {
		t.Errorf("the instance whose turn it is gets %d permits, want 1", share)
	}
}
