package simulation

import (
	"math/rand/v2"
	"time"
)

// dice is the source of every random choice.
type dice struct{ *rand.Rand }

func newDice(seed uint64) dice {
	return dice{rand.New(rand.NewPCG(seed, 0))} //nolint:gosec // a seed must repeat its scenario
}

func (d dice) percent(p int) bool { return d.IntN(100) < p }

// between includes both bounds.
func (d dice) between(least, most int) int { return least + d.IntN(most-least+1) }

// upTo returns a whole number of milliseconds.
func (d dice) upTo(most time.Duration) time.Duration {
	return time.Duration(d.Int64N(most.Milliseconds()+1)) * time.Millisecond
}

func oneOf[T any](d dice, values ...T) T { return values[d.IntN(len(values))] }
