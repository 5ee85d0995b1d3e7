package limit

import (
	"cmp"
	"slices"
)

// claim is an instance's entry in the store.
type claim struct {
	name string

	// Held is at least what the instance uses, and what it may begin to use.
	Held int `json:"held"`
	// Wanted is what it would use without the limit.
	Wanted int `json:"wanted"`
	// Turn decides who gets what cannot be divided evenly: the lowest.
	Turn int64 `json:"turn"`
}

// fairShare divides n evenly, except that nobody gets more than it wants. It returns the part of
// own, and what nobody wants.
func fairShare(n int, own claim, others []claim) (share, spare int) {
	all := append(slices.Clone(others), own)
	slices.SortFunc(all, func(a, b claim) int { return cmp.Compare(a.Wanted, b.Wanted) })
	for len(all) > 0 && all[0].Wanted <= n/len(all) {
		n = n - all[0].Wanted
		all = all[1:]
	}
	if len(all) == 0 {
		return own.Wanted, n
	}
	slices.SortFunc(all, func(a, b claim) int { return cmp.Or(cmp.Compare(a.Turn, b.Turn), cmp.Compare(a.name, b.name)) })
	switch place := slices.Index(all, own); {
	case place < 0:
		return own.Wanted, 0
	case place < n%len(all):
		return n/len(all) + 1, 0
	}
	return n / len(all), 0
}

func held(claims []claim) (n int) {
	for _, c := range claims {
		n += c.Held
	}
	return n
}

func lastTurn(claims []claim) (turn int64) {
	for _, c := range claims {
		turn = max(turn, c.Turn)
	}
	return turn
}
