package broker

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/transport"
)

// MinKeyRun is the length from which sending a key run at once saves more than it costs.
const MinKeyRun = 3

var errBehind = errors.New("an earlier message of its key was not confirmed")

// A SendFunc is Transport.Send with its context bound.
type SendFunc func(msgs []*transport.Message) []error

// SendKeyRuns implements Traits.PipelinesKeys for a broker that can refuse one message and store the next.
//
// inOrder gets messages of one topic, and stores none without all those before it. It returns
// the results of as many of the first ones as it can, which may be none. The others go to
// anyOrder, each after the previous one of its key has been confirmed.
func SendKeyRuns(msgs []*transport.Message, inOrder, anyOrder SendFunc) []error {
	previous, longest := keyRuns(msgs)
	if longest <= 1 {
		return anyOrder(msgs)
	}
	errs, sent := make([]error, len(msgs)), 0
	atOnce := longest >= MinKeyRun && !slices.ContainsFunc(msgs, func(m *transport.Message) bool { return m.Topic != msgs[0].Topic })
	for atOnce && len(msgs)-sent >= MinKeyRun {
		results := inOrder(msgs[sent:])
		sent += copy(errs[sent:], results)
		atOnce = len(results) > 0 && errors.Join(results...) == nil
	}
	// blocked fails a message if the previous one of its key has failed.
	blocked := func(i int) bool {
		if previous[i] < 0 || errs[previous[i]] == nil {
			return false
		}
		if errs[i] = errs[previous[i]]; !errors.Is(errs[i], transport.ErrUnavailable) {
			errs[i] = Busy(errBehind)
		}
		return true
	}
	rounds, roundOf := make([][]int, longest), make([]int, len(msgs))
	for i := range msgs {
		if blocked(i) || i < sent {
			continue
		}
		if previous[i] >= sent {
			roundOf[i] = roundOf[previous[i]] + 1
		}
		rounds[roundOf[i]] = append(rounds[roundOf[i]], i)
	}
	for _, round := range rounds {
		if round = slices.DeleteFunc(round, blocked); len(round) == 0 {
			continue
		}
		batch := make([]*transport.Message, len(round))
		for n, i := range round {
			batch[n] = msgs[i]
		}
		for n, err := range anyOrder(batch) {
			errs[round[n]] = err
		}
	}
	return errs
}

// LongestKeyRun returns how many confirmations the messages need one after another, unless they are sent at once.
func LongestKeyRun(msgs []*transport.Message) int {
	_, longest := keyRuns(msgs)
	return longest
}

// keyRuns returns for each message the index of the previous one with its topic and key, or -1,
// and the length of the longest key run.
func keyRuns(msgs []*transport.Message) (previous []int, longest int) {
	type topicKey struct{ topic, key string }
	type run struct{ last, length int }
	runs := map[topicKey]run{}
	previous = slices.Repeat([]int{-1}, len(msgs))
	for i, m := range msgs {
		if key := (topicKey{m.Topic, m.Headers[transport.HeaderKey]}); key.key != "" {
			r, found := runs[key]
			if found {
				previous[i] = r.last
			}
			runs[key] = run{i, r.length + 1}
			longest = max(longest, r.length+1)
		}
	}
	return previous, longest
}

// A Cooldown keeps a transport from repeating a request that has just failed.
type Cooldown struct{ until atomic.Pointer[time.Time] }

// Start begins a cooldown.
func (c *Cooldown) Start(d time.Duration) { c.until.Store(new(time.Now().Add(d))) }

// Active reports whether the cooldown has begun and not yet ended.
func (c *Cooldown) Active() bool {
	until := c.until.Load()
	return until != nil && time.Now().Before(*until)
}
