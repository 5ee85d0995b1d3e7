package operator

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/capbus/gocap/saga/sagastate"
)

// sagaMark is a digest of a saga and of what needs attention in it. It is another one after a retry has failed.
type sagaMark [6]byte

func markOf(s *sagastate.Saga) sagaMark {
	text := fmt.Appendf(nil, "%q", s.Run)
	for _, step := range s.Steps {
		if call := step.InFlight(); call != nil && call.Stuck {
			text = fmt.Appendf(text, " %q %q %d", step.Name, call.Op, call.Retries)
		}
	}
	sum := sha256.Sum256(text)
	return sagaMark(sum[:])
}

// sagaCount is the sagas that a dry run has counted. It lists them, because a saga does not store when it
// has changed. Result.Through is its text. The zero value stands for a change without a dry run.
type sagaCount struct {
	newest string // a sagastate.Saga.Run
	marks  map[sagaMark]bool
}

// add takes the sagas oldest first.
func (c *sagaCount) add(s stuckSaga) {
	if c.marks == nil {
		c.marks = map[sagaMark]bool{}
	}
	c.newest = s.run
	c.marks[s.mark] = true
}

func (c *sagaCount) lacks(s stuckSaga) bool { return c.marks != nil && !c.marks[s.mark] }

func (c *sagaCount) String() string {
	if c.marks == nil {
		return ""
	}
	var all []byte
	for _, mark := range slices.SortedFunc(maps.Keys(c.marks), func(a, b sagaMark) int { return bytes.Compare(a[:], b[:]) }) {
		all = append(all, mark[:]...)
	}
	return base64.RawURLEncoding.EncodeToString(all) + "." + c.newest
}

func parseSagaCount(text string) (c sagaCount, valid bool) {
	if text == "" {
		return c, true
	}
	encoded, newest, _ := strings.Cut(text, ".")
	all, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || newest == "" || len(all)%len(sagaMark{}) != 0 {
		return c, false
	}
	c = sagaCount{newest: newest, marks: map[sagaMark]bool{}}
	for mark := range slices.Chunk(all, len(sagaMark{})) {
		c.marks[sagaMark(mark)] = true
	}
	return c, true
}
