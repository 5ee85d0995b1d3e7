package simulation

import (
	"database/sql"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// option is a drawn subscription option.
type option struct {
	name, args string
	value      subscribe.Option
}

func (o option) String() string { return o.name + "(" + o.args + ")" }

// optionDraw describes how to draw the option that a function of package subscribe returns.
type optionDraw struct {
	name    string
	percent int
	// draw records the option's meaning in s, and returns it with its arguments as text. It
	// returns nil if the option does not suit the scenario.
	draw func(s *subscription) (subscribe.Option, string)
}

// drawOptions leaves it to Subscription.Validate which options can be combined, so a combination
// is drawn as soon as the library allows it.
func (sc *scenario) drawOptions(d dice, s *subscription) {
	for _, row := range sc.optionDraws(d) {
		if !d.percent(row.percent) || s.hasSiblings && endsSiblings(row.name) {
			continue
		}
		candidate := *s
		value, args := row.draw(&candidate)
		candidate.options = append(slices.Clip(s.options), option{row.name, args, value})
		if value != nil && (&handler{sub: &candidate}).subscription(sc).Validate() == nil {
			*s = candidate
		}
	}
}

func (sc *scenario) optionDraws(d dice) []optionDraw {
	return append([]optionDraw{
		{"Group", 30, func(s *subscription) (subscribe.Option, string) {
			s.group = "of-" + s.topic
			return subscribe.Group(s.group), s.group
		}},
		{"Name", 30, func(s *subscription) (subscribe.Option, string) {
			s.name = "named-" + s.topic
			return subscribe.Name(s.name), s.name
		}},
		{"BrokerRetry", 35, func(s *subscription) (subscribe.Option, string) {
			if s.group == defaultGroup || !sc.durableBroker || sc.middlewareTakesTx(s) {
				return nil, ""
			}
			s.brokerRetry, s.attempts, s.usesTx, s.publishes = true, d.between(1, 4), false, false
			return subscribe.BrokerRetry(s.attempts, time.Second), fmt.Sprint(s.attempts, time.Second)
		}},
		{"Batch", 80, func(s *subscription) (subscribe.Option, string) {
			s.size, s.batchWait = oneOf(d, 1, 4, 4, 10, 32), oneOf(d, 0, 10*time.Millisecond, 2*time.Second)
			return subscribe.Batch(s.size, s.batchWait), fmt.Sprint(s.size, s.batchWait)
		}},
		{"SharedTx", 40, func(s *subscription) (subscribe.Option, string) {
			s.size = oneOf(d, 2, 8, 32)
			return subscribe.SharedTx(s.size), fmt.Sprint(s.size)
		}},
		{"RateLimit", 35, func(s *subscription) (subscribe.Option, string) {
			s.rate, s.rateInterval = oneOf(d, 1, 1, 2, 5), time.Second
			if !s.inSaga() {
				s.rateInterval *= oneOf[time.Duration](d, 1, 1, 1, 5, 5, 20, 60)
			}
			return subscribe.RateLimit(s.rate, s.rateInterval), fmt.Sprint(s.rate, s.rateInterval)
		}},
		{"GlobalConcurrency", 20, func(s *subscription) (subscribe.Option, string) {
			s.globalConcurrency = oneOf(d, 1, 2, 5)
			return subscribe.GlobalConcurrency(s.globalConcurrency), fmt.Sprint(s.globalConcurrency)
		}},
		{"Concurrency", 35, func(s *subscription) (subscribe.Option, string) {
			s.concurrency = oneOf(d, 1, 2, 16)
			return subscribe.Concurrency(s.concurrency), fmt.Sprint(s.concurrency)
		}},
		{"OwnWorkers", 15, func(*subscription) (subscribe.Option, string) { return ownWorkers(), "" }},
		{"Ordered", 30, func(s *subscription) (subscribe.Option, string) {
			s.ordered = true
			return subscribe.Ordered(), ""
		}},
		{"Unordered", 20, func(s *subscription) (subscribe.Option, string) {
			s.unordered = true
			return subscribe.Unordered(), ""
		}},
		{"HoldOnFailure", 40, func(s *subscription) (subscribe.Option, string) {
			s.holds = true
			return subscribe.HoldOnFailure(), ""
		}},
		{"Timeout", 30, func(s *subscription) (subscribe.Option, string) {
			s.timeout = oneOf(d, time.Second, 4*time.Second)
			return subscribe.Timeout(s.timeout), s.timeout.String()
		}},
		{"FailedRetryCount", 40, func(s *subscription) (subscribe.Option, string) {
			if s.attempts = d.between(1, 4); s.inSaga() {
				s.attempts += defaultAttempts // The simulation in package saga covers the repair of failed commands.
			}
			return subscribe.FailedRetryCount(s.attempts), fmt.Sprint(s.attempts)
		}},
		{"FailedRetryInterval", 25, func(*subscription) (subscribe.Option, string) {
			wait := oneOf(d, time.Second, longestRetryWait)
			return subscribe.FailedRetryInterval(wait), wait.String()
		}},
		{"RetryBackoff", 25, func(*subscription) (subscribe.Option, string) {
			return subscribe.RetryBackoff(subscribe.ExponentialBackoff(100*time.Millisecond, longestRetryWait)), "exponential"
		}},
		{"Isolation", 15, func(*subscription) (subscribe.Option, string) {
			level := oneOf(d, sql.LevelRepeatableRead, sql.LevelSerializable)
			return subscribe.Isolation(level), level.String()
		}},
		{"Codec", 15, func(*subscription) (subscribe.Option, string) {
			return subscribe.Codec(transport.JSON), "JSON"
		}},
		{"With", 65, func(s *subscription) (subscribe.Option, string) {
			s.middleware = sc.drawMiddleware(d, s)
			return subscribe.With(), fmt.Sprint(s.middleware) // Each process builds its own middleware.
		}},
	}, sc.schedulingDraws(d)...)
}
