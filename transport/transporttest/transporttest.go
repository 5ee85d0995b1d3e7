// Package transporttest is the conformance suite for transports.
//
//	func TestConformance(t *testing.T) {
//		transporttest.Run(t, func(t *testing.T) transport.Transport { … })
//	}
//
// A failing case prints the rule that it checks.
package transporttest

import (
	"context"
	"testing"
	"time"

	"github.com/capbus/gocap/transport"
)

// DefaultWait is how long a case waits for one event before it fails.
const DefaultWait = 20 * time.Second

// Suite is the conformance suite with its settings.
type Suite struct {
	// Open returns a transport in an empty namespace, such as a new exchange, because cases
	// reuse topics. Group names are unique. It cleans up with t.Cleanup. Required.
	Open func(t *testing.T) transport.Transport
	// Cut breaks all connections of a transport; reconnecting must be possible soon
	// afterwards. If it is nil, the reconnection cases are omitted.
	Cut func(t *testing.T, tr transport.Transport)
	// Wait is how long a case waits for one event. Defaults to DefaultWait.
	Wait time.Duration
	// Serial runs the cases sequentially, for brokers whose clients block each other.
	Serial bool
	// SurvivesCut means that deliveries stay valid while the client reconnects. The cases
	// that expect a redelivery after Cut are omitted.
	SurvivesCut bool
	// GoesBack means that a group goes back for the stored messages of a topic that is added to it, which
	// ends its receivers. The receivers of a group then share the topic of their probes, and each one's topics are
	// declared before anything is sent to them.
	GoesBack bool
	// OmitTopic, if set, excludes unusual topics that the broker refuses only in combination.
	// Topics that a transport.Validator refuses are always excluded.
	OmitTopic func(topic string) bool
	// OmitCase, if set, excludes cases by name, such as those for which a simulator is too slow.
	OmitCase func(name string) bool
}

// Run runs the Suite with default settings.
func Run(t *testing.T, open func(t *testing.T) transport.Transport) {
	t.Helper()
	Suite{Open: open}.Run(t)
}

// Run runs each case that applies to the transport's Traits as a subtest.
func (s Suite) Run(t *testing.T) {
	t.Helper()
	if s.Wait == 0 {
		s.Wait = DefaultWait
	}
	first := s.Open(t)
	for _, c := range cases() {
		if c.needs != nil && !c.needs(first) || c.cuts && s.Cut == nil || c.losesDeliveries && s.SurvivesCut {
			t.Logf("not claimed: %s", c.name)
			continue
		}
		if s.OmitCase != nil && s.OmitCase(c.name) {
			t.Logf("omitted: %s", c.name)
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			if !s.Serial {
				t.Parallel()
			}
			tr := s.Open(t)
			c.omitTopic = s.OmitTopic
			c.goesBack = s.GoesBack
			c.check(t, tr, s.Wait, func() { s.Cut(t, tr) })
		})
	}
}

// reporter is what a case needs of *testing.T. It is an interface so that the suite's
// own tests can see it reject a broken transport.
type reporter interface {
	Helper()
	Context() context.Context
	Cleanup(f func())
	Failed() bool
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// testCase is one promise.
type testCase struct {
	name  string
	why   string // the contract's sentence
	needs func(transport.Transport) bool
	cuts  bool // needs Suite.Cut
	run   func(e *env)

	losesDeliveries bool // see Suite.SurvivesCut
	omitTopic       func(string) bool
	goesBack        bool
}

// check runs the case and prints, if it failed, what the contract says.
func (c testCase) check(tb reporter, tr transport.Transport, wait time.Duration, cut func()) {
	tb.Helper()
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("the contract: %s", c.why)
		}
	})
	e := newEnv(tb, tr, wait)
	e.cut = cut
	e.omitTopic = c.omitTopic
	e.goesBack = c.goesBack
	c.run(e)
}

// cases lists them by topic; each topic has its file.
func cases() []testCase {
	var all []testCase
	for _, topic := range [][]testCase{
		basicCases(),
		groupCases(),
		wildcardCases(),
		outcomeCases(),
		redeliveryCases(),
		windowCases(),
		stopCases(),
		contentCases(),
		declareCases(),
		backlogCases(),
		reconnectCases(),
		retryCases(),
		orderedCases(),
		partitionCases(),
		firstKeyCases(),
	} {
		all = append(all, topic...)
	}
	return all
}

func claimsRouting(tr transport.Transport) bool   { return tr.Traits().Routing }
func claimsWildcards(tr transport.Transport) bool { return tr.Traits().Wildcards }
func claimsRetry(tr transport.Transport) bool     { return tr.Traits().BrokerRetry }
func claimsSingle(tr transport.Transport) bool    { return tr.Traits().SingleActive }
func claimsOrder(tr transport.Transport) bool     { return tr.Traits().Ordered }

func claimsQueue(tr transport.Transport) bool { return !tr.Traits().NoQueue }

// claimsInFlight is for cases that leave n deliveries of a topic unanswered.
func claimsInFlight(n int) func(transport.Transport) bool {
	return func(tr transport.Transport) bool {
		limit := tr.Traits().InFlight
		return limit == 0 || limit >= n
	}
}

// claims is for cases that need several abilities.
func claims(all ...func(transport.Transport) bool) func(transport.Transport) bool {
	return func(tr transport.Transport) bool {
		for _, has := range all {
			if !has(tr) {
				return false
			}
		}
		return true
	}
}
