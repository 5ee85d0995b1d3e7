package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/capbus/gocap/cap"
)

const (
	tenantHeader = "tenant"
	numberHeader = "number"
	// secret is in every body and in a header, and must never be logged.
	secret = "s3cr3t"
)

// behavior is what a message makes its handlers do.
type behavior string

const (
	healthy behavior = "healthy"

	// These fail the first message.failures attempts.
	fails        behavior = "fails"
	panics       behavior = "panics"
	hangs        behavior = "hangs" // until the subscription's timeout, if it has one
	retriesLater behavior = "retriesLater"
	invalid      behavior = "invalid"   // OnError rejects it
	ignorable    behavior = "ignorable" // OnError turns its error into a success

	// These affect the first message.failures calls, which do not count as attempts.
	snoozes   behavior = "snoozes"
	conflicts behavior = "conflicts"

	rejected    behavior = "rejected"
	undecodable behavior = "undecodable"
	unwanted    behavior = "unwanted" // the middleware skipping does not pass it on
	poison      behavior = "poison"   // it kills the process
	refused     behavior = "refused"  // by the last step of its saga
)

// message is a message to publish, or a saga to start.
type message struct {
	number             int
	topic, tenant, key string
	topicSuffix        string // see drawSharedOrders
	behavior           behavior
	failures           int
	delay              time.Duration
	padding            int // bytes
}

func (m *message) id() string       { return fmt.Sprintf("00000000-0000-7000-8000-%012d", m.number) }
func (m *message) startsSaga() bool { return m.topic == reserveTopic }
func (m *message) String() string   { return "#" + strconv.Itoa(m.number) }

// body is the payload of a message.
type body struct {
	Number int
	Secret string
}

// burst is the messages of one transaction.
type burst struct {
	at        time.Duration
	messages  []*message
	rollsBack bool
}

func (b burst) String() string {
	first := b.messages[0]
	text := fmt.Sprintf("publish %v to %v on %s, padded by %d", first, b.messages[len(b.messages)-1], first.topic, first.padding)
	if b.rollsBack {
		return text + ", and roll back"
	}
	for _, m := range b.messages {
		if m.behavior != healthy {
			text += fmt.Sprintf(", %v %s", m, m.behavior)
		}
	}
	return text
}

// drawMessages draws the messages of a subscription's topic.
func (sc *scenario) drawMessages(d dice, s *subscription) {
	total := oneOf(d, 4, 12, 12, 40, 40, 100)
	if s.inSaga() {
		total = total/3 + 1 // Each saga has at least four messages.
	}
	if s.rate > 0 { // Idle virtual time costs real time, so a backlog lasts only for minutes.
		starts := s.rate * int(3*time.Minute/s.rateInterval)
		if !s.ordered && !sc.preventsSharing(s) {
			starts *= s.size
		}
		total = min(total, starts)
	}
	behaviors := []behavior{fails, fails, panics, hangs, retriesLater, invalid, ignorable, snoozes, conflicts, rejected, undecodable, unwanted}
	if s.inSaga() {
		behaviors = []behavior{fails, panics, hangs, snoozes, conflicts, rejected, refused, refused, refused}
	} else if d.percent(10) {
		behaviors = append(behaviors, poison, poison)
	}
	unhealthy, keys, padding := oneOf(d, 0, 1, 2, 5), oneOf(d, 0, 0, 0, 3), 0
	if s.rateInterval > 5*time.Second {
		unhealthy /= 2
	}
	keyPrefix := s.topic
	if s.hasSiblings {
		keyPrefix = siblingKeys
	}
	if s.ordered || s.hasSiblings {
		keys = oneOf(d, 1, 3, 10)
	}
	if keys > 0 && s.keepsOrder() && s.rate > 0 { // A batch may have only one message.
		total = min(total, s.rate*int(3*time.Minute/s.rateInterval))
	}
	if sc.maxInFlightBytes > 0 && !s.inSaga() {
		padding = oneOf(d, 0, 2000)
	}
	for left := total; left > 0; {
		b := burst{at: d.upTo(oneOf(d, time.Second, 20*time.Second)), rollsBack: d.percent(7)}
		for range min(left, d.between(1, total+total/2)) {
			m := &message{number: len(sc.messages), topic: s.topic, tenant: oneOf(d, sc.tenants...), behavior: healthy, padding: padding}
			if d.IntN(total+unhealthy) < unhealthy {
				m.behavior, m.failures = oneOf(d, behaviors...), d.between(1, 3)
			}
			switch {
			case s.inSaga():
			case keys > 0 && d.percent(90):
				m.key = fmt.Sprint(keyPrefix, "-key", d.IntN(keys))
			case d.percent(4):
				m.delay = d.upTo(15 * time.Second)
			}
			sc.messages, b.messages = append(sc.messages, m), append(b.messages, m)
		}
		left -= len(b.messages)
		sc.bursts = append(sc.bursts, b)
	}
	slices.SortStableFunc(sc.bursts, func(a, b burst) int { return cmp.Compare(a.at, b.at) })
}

// messageOf returns nil for a message that the scenario does not list, such as a reply.
func (sc *scenario) messageOf(m *cap.Message) *message {
	number, err := strconv.Atoi(m.Headers[numberHeader])
	if err != nil {
		return nil
	}
	return sc.messages[number]
}
