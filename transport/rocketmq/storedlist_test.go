package rocketmq

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/remoting"
)

const (
	bothServers = "first:1;second:1"
	bothBrokers = "a:1;b:1"
)

// withOutage lets a name server without brokers fail all requests.
func (c cluster) withOutage(addr string, request remoting.Frame) remoting.Frame {
	if n := c[addr]; n != nil && n.brokers == nil {
		return remoting.Frame{Code: remoting.SystemError}
	}
	return c.respond(addr, request)
}

func wantKeys(t *testing.T, tr *Transport, want string) {
	t.Helper()
	time.Sleep(tr.cfg.RefreshInterval)
	if found, err := tr.require(t.Context(), tr.topic); err != nil || found.keys.String() != want {
		t.Errorf("the keys are divided among %q, want %q; %v", found.keys, want, err)
	}
}

func wantDispute(t *testing.T, tr *Transport, want bool) {
	t.Helper()
	risks := tr.inspectTopics(t.Context())
	if got := slices.ContainsFunc(risks, func(risk string) bool { return strings.Contains(risk, "name servers disagree") }); got != want {
		t.Errorf("the risks are %q; want a disagreement: %t", risks, want)
	}
}

func TestNewProcessDoesNotShortenAForgottenList(t *testing.T) {
	t.Parallel()
	for name, kept := range map[string]string{"created by this release": "", "stored by an operator": bothBrokers} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := cluster{"first:1": {[]string{"a", "b"}, kept}, "second:1": {[]string{"a", "b"}, kept}}
				publisher := openMock(t, bothServers, c.respond)
				wantKeys(t, publisher, bothBrokers)
				for _, n := range c {
					*n = nameServer{brokers: []string{"a"}}
				}
				consumer := openMock(t, bothServers, c.respond)
				wantKeys(t, consumer, "a:1")
				wantKeys(t, publisher, bothBrokers)
				wantKeys(t, consumer, bothBrokers)
				wantDispute(t, consumer, false)

				for _, n := range c {
					n.keys = "a:1"
				}
				wantKeys(t, publisher, "a:1")
			})
		})
	}
}

func TestNameServerThatMissedTheListIsRepaired(t *testing.T) {
	t.Parallel()
	for _, late := range []string{"first:1", "second:1"} {
		synctest.Test(t, func(t *testing.T) {
			c := cluster{"first:1": {brokers: []string{"a", "b"}}, "second:1": {brokers: []string{"a", "b"}}}
			c[late].brokers = nil
			running := openMock(t, bothServers, c.withOutage)
			wantKeys(t, running, bothBrokers)
			c[late].brokers = []string{"a", "b"}
			wantKeys(t, running, bothBrokers)

			for _, n := range c {
				n.brokers = nil
			}
			c[late].brokers = []string{"a"}
			wantKeys(t, openMock(t, bothServers, c.withOutage), bothBrokers)
		})
	}
}

func TestListThatIsShortenedOnOneNameServerIsReported(t *testing.T) {
	t.Parallel()
	for _, longer := range []string{bothBrokers, ownListMark + bothBrokers} {
		synctest.Test(t, func(t *testing.T) {
			c := cluster{"first:1": {[]string{"a"}, "a:1"}, "second:1": {[]string{"a"}, longer}}
			tr := openMock(t, bothServers, c.withOutage)
			wantKeys(t, tr, bothBrokers)
			wantDispute(t, tr, true)

			c["second:1"].brokers = nil
			wantKeys(t, tr, bothBrokers)
			wantDispute(t, tr, true)

			*c["second:1"] = nameServer{[]string{"a"}, "a:1"}
			wantKeys(t, tr, "a:1")
			wantDispute(t, tr, false)
		})
	}
}

// The operator removes one broker while another is being added.
func TestExtendedListOfAnOperatorStillShortens(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		only := &nameServer{brokers: []string{"a", "b"}}
		busy := openMock(t, "only:1", cluster{"only:1": only}.respond)
		idle := openMock(t, "only:1", cluster{"only:1": only}.respond)
		wantKeys(t, idle, bothBrokers)
		*only = nameServer{[]string{"a", "c"}, "a:1"}
		wantKeys(t, busy, "a:1;c:1")
		wantKeys(t, idle, "a:1;c:1")
	})
}
