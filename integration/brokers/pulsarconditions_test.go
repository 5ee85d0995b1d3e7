//go:build pulsar

package brokers

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

func pulsarLayouts() []layout {
	with := func(name, topic string) layout {
		return layout{name, func(t *testing.T) func(*network) adapter {
			t.Helper()
			s := newPulsarSpace(t)
			return func(n *network) adapter { return s.open(n, pulsar.Config{Topic: topic}) }
		}}
	}
	return []layout{with("pulsar", ""), with("pulsar-shared", "all")}
}

func addPulsarOfCAP(layouts map[string]func() closable) {
	layouts["pulsar-cap"] = func() closable { return pulsar.New(pulsar.Config{WithoutAdmin: true, DotNetCAP: true}) }
}

func pulsarMatrix() []matrixTransport {
	return []matrixTransport{{
		name: "pulsar",
		place: func(t *testing.T, _ string) string {
			t.Helper()
			s := newPulsarSpace(t)
			return s.DSN + " http://" + s.AdminAddr + " " + s.name
		},
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			parts := strings.Fields(addr)
			tr := pulsar.New(pulsar.Config{URL: parts[0], AdminURL: parts[1], Namespace: parts[2]})
			return tr, tr.Close, nil
		},
	}}
}

// pulsarFixtures has one node, so no leader changes. The conditions use wildcards, which need Config.Topic.
func pulsarFixtures() []fixture {
	shared := func(s pulsarSpace) opener {
		return func(n *network) transport.Transport { return s.open(n, pulsar.Config{Topic: "all"}) }
	}
	return []fixture{{
		name: "pulsar", restricted: restrictedPulsar, foreign: foreignPulsar, rotating: rotatingPulsar,
		vanishing: func(t *testing.T) (opener, func()) {
			t.Helper()
			s := newPulsarSpace(t)
			open := func(n *network) transport.Transport { return s.open(n, pulsar.Config{RefreshInterval: 5 * refresh}) }
			return open, func() { s.onTopic(http.MethodDelete, "order.placed/subscription/g.v1?force=true", "") }
		},
		plain: func(t *testing.T) opener { t.Helper(); return shared(newPulsarSpace(t)) },
		small: func(t *testing.T) opener {
			t.Helper()
			s := newPulsarSpace(t)
			s.set("backlogQuota", `{"limitSize":1000000,"policy":"producer_request_hold"}`)
			return shared(s)
		},
	}}
}

func restrictedPulsar(t *testing.T) (publisher, consumer transport.Transport) {
	t.Helper()
	s := newPulsarSpace(t)
	open := func(role, action string) adapter {
		s.grant(role, action)
		cfg := s.as(role)
		cfg.Topic = "all"
		return s.open(nil, cfg)
	}
	return open("publisher", "produce"), open("consumer", "consume")
}

func foreignPulsar(t *testing.T) (transport.Transport, func(rawMessage) bool) {
	t.Helper()
	s := newPulsarSpace(t)
	producer := s.producer("all")
	return s.open(nil, pulsar.Config{Topic: "all"}), func(m rawMessage) bool {
		properties := map[string]string{transport.HeaderTopic: "order.placed"}
		for _, h := range m.headers {
			if _, repeated := properties[h[0]]; repeated {
				return false // the client takes a map
			}
			properties[h[0]] = h[1]
		}
		_, err := producer.Send(t.Context(), &pulsargo.ProducerMessage{Properties: properties, Payload: m.body})
		harness.Must(t, err)
		return true
	}
}

// rotatingPulsar exchanges the current password for a valid token, and any other for an expired one.
func rotatingPulsar(t *testing.T) rotation {
	t.Helper()
	s := newPulsarSpace(t)
	s.set("permissions/shop", `["produce","consume"]`)
	var accepted atomic.Value
	accepted.Store(firstPassword)
	tokenHeader, _, _ := strings.Cut(s.token("shop", time.Now()), ".") // every token starts with it
	return rotation{
		secrets: []string{tokenHeader},
		change:  func(password string) { accepted.Store(password) },
		open: func(n *network, hook func() string) transport.Transport {
			return s.open(n, pulsar.Config{Topic: "all", Token: func() (string, error) {
				if hook() != accepted.Load() {
					return s.token("shop", time.Now().Add(-time.Hour)), nil
				}
				return s.token("shop", time.Now().Add(time.Hour)), nil
			}})
		},
	}
}
