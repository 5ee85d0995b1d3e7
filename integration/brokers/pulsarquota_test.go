//go:build pulsar

package brokers

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

// adminGateway returns an address of the admin API that refuses a request if status is not 0 for its path.
func (s pulsarSpace) adminGateway(status func(path string) int) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.AdminAddr})
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if refusal := status(r.URL.Path); refusal != 0 {
			w.WriteHeader(refusal)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	s.t.Cleanup(gateway.Close)
	return gateway.URL
}

// openWithLookupLimit returns a transport, and the number of topic lookups that may still succeed.
func (s pulsarSpace) openWithLookupLimit() (adapter, *atomic.Int64) {
	var allowed atomic.Int64
	tr := s.open(nil, pulsar.Config{AdminURL: s.adminGateway(func(path string) int {
		if strings.HasSuffix(path, "/partitions") && allowed.Add(-1) < 0 {
			return http.StatusServiceUnavailable
		}
		return 0
	})})
	return tr, &allowed
}

// A group with many topics needs more requests to start than a rate limit allows at once.
func TestPulsarRepeatsThrottledAdminRequests(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	var refused sync.Map
	tr := s.open(nil, pulsar.Config{AdminURL: s.adminGateway(func(path string) int {
		if _, repeated := refused.LoadOrStore(path, true); repeated {
			return 0
		}
		return http.StatusTooManyRequests
	})})
	src := transport.Source{Group: "g.v1"}
	var msgs []*transport.Message
	for i := range 10 {
		src.Topics = append(src.Topics, fmt.Sprint("topic", i))
		msgs = append(msgs, newMessage(src.Topics[i], ""))
	}
	harness.Must(t, tr.Declare(t.Context(), src))
	harness.Must(t, errors.Join(tr.Send(t.Context(), msgs)...))
}

// The bus gives each call of Declare ten seconds, and sends nothing until one has succeeded.
func TestPulsarDeclareContinuesAfterAFailure(t *testing.T) {
	t.Parallel()
	const topics = 20
	s := newPulsarSpace(t)
	tr, allowed := s.openWithLookupLimit()
	src := transport.Source{Group: "g.v1"}
	for i := range topics {
		src.Topics = append(src.Topics, fmt.Sprint("topic", i))
	}
	testwait.Eventually(t, "Declare succeeds, although each call reaches only half of the topics", func() bool {
		allowed.Store(topics / 2)
		return tr.Declare(t.Context(), src) == nil
	})
	for _, topic := range src.Topics {
		if got := s.onTopic(http.MethodGet, topic+"/subscriptions", ""); got != `["g.v1"]` {
			t.Errorf("%s has the subscriptions %s", topic, got)
		}
	}
}

// After a failure, the bus declares all its groups again, beginning with the first.
func TestPulsarDeclareContinuesAcrossGroups(t *testing.T) {
	t.Parallel()
	const groups = 4
	s := newPulsarSpace(t)
	tr, allowed := s.openWithLookupLimit()
	for range 2 { // the second start finds the subscriptions deleted
		var err error
		for range groups {
			allowed.Store(1)
			for i := range groups {
				if err = tr.Declare(t.Context(), transport.Source{Group: fmt.Sprint("g", i), Topics: []string{"order.placed"}}); err != nil {
					break
				}
			}
		}
		harness.Must(t, err)
		for i := range groups {
			s.onTopic(http.MethodDelete, fmt.Sprint("order.placed/subscription/g", i), "") // fails if it is missing
		}
	}
}

// A bus that starts again sends as soon as Declare has returned, and a paused group does not call Receive.
func TestPulsarDeclareRestoresADeletedSubscription(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(nil, pulsar.Config{})
	declare(t, tr, "other", "order.placed")
	declare(t, tr, "g", "order.placed")
	s.onTopic(http.MethodDelete, "order.placed/subscription/g.v1", "")
	declare(t, tr, "g", "order.placed")
	send(t, tr, "order.placed", "for both groups")
	if got := s.onTopic(http.MethodGet, "order.placed/subscriptions", ""); !strings.Contains(got, `"g.v1"`) {
		t.Errorf("the message was confirmed with only the subscriptions %s", got)
	}
	wantLoss(t, tr, "subscription g.v1 of topic order.placed was deleted")
}

// Without ErrThrottled, the backlog of a long outage would be postponed by five minutes.
func TestPulsarRetriesSoonAfterATransientRefusal(t *testing.T) {
	t.Parallel()
	for status, soon := range map[int]bool{http.StatusTooManyRequests: true, http.StatusServiceUnavailable: true, http.StatusForbidden: false} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			t.Parallel()
			s := newPulsarSpace(t)
			tr := s.open(nil, pulsar.Config{AdminURL: s.adminGateway(func(path string) int {
				if strings.Contains(path, "order.placed") {
					return status
				}
				return 0
			})})
			declare(t, tr, "g", "order.paid")
			errs := tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", ""), newMessage("order.paid", "")})
			if !errors.Is(errs[0], transport.ErrBusy) || errors.Is(errs[0], transport.ErrThrottled) != soon || errs[1] != nil {
				t.Errorf("Send returned %v; want only the first to be busy, and retried soon: %t", errs, soon)
			}
		})
	}
}

// A role that only produces or consumes can read the limits of a quota, but not its policy.
func TestPulsarNotesAQuotaWithLeastPrivileges(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.grant("shop", "consume")
	cfg := s.as("shop")
	cfg.RefreshInterval = 5 * refresh
	bus, _ := listen(t, s.open(nil, cfg), "order.placed")
	wantNote(t, bus, "only an administrator of the tenant may read policies")
	if notes := bus.Health(t.Context()).Notes; mentions(notes, "backlog quota") {
		t.Errorf("without a quota, Health notes %q", notes)
	}
	s.set("backlogQuota", `{"limitSize":5000000,"policy":"consumer_backlog_eviction"}`)
	wantNote(t, bus, "a backlog quota drops unread messages beyond 5000000 bytes, if its policy is consumer_backlog_eviction (topic order.placed)")
	s.set("backlogQuota?backlogQuotaType=message_age", `{"limitTime":7200,"policy":"consumer_backlog_eviction"}`)
	wantNote(t, bus, "a backlog quota drops unread messages after 7200 s, if its policy")
}

func TestPulsarUnavailablePartitionIsAStall(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.onTopic(http.MethodPut, "order.placed/partitions", "2")
	wantPartitionStall(t, s.open(nil, pulsar.Config{}), func() { s.onTopic(http.MethodPost, "order.placed-partition-0/terminate", "") })
}
