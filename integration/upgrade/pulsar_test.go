//go:build pulsar

package upgrade

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

const withPulsar = true

// pulsarBrokers returns layouts on one node, which starts on first use and ends with the test.
func pulsarBrokers(t *testing.T) []broker {
	t.Helper()
	dir := t.TempDir()
	run := sync.OnceValues(func() (testenv.Pulsar, error) {
		node, err := testenv.RunPulsar(t.Context(), dir, false)
		if err == nil {
			t.Cleanup(func() { must(t, errors.Join(node.Kill(), node.Remove())) })
		}
		return node, err
	})
	layout := func(name, shared, version string) broker {
		return broker{name, 4, shared, func(t *testing.T) (service.Broker, func() brokerState) {
			t.Helper()
			testenv.NeedPulsar(t)
			node, err := run()
			must(t, err)
			namespace, err := node.CreateNamespace(t.Context(), "t"+cap.NewID()[24:])
			must(t, err)
			if shared == "" { // both versions must choose the same partition for a key
				_, err = node.Admin(t.Context(), http.MethodPut, "persistent/"+namespace+"/keyed/partitions", "3")
				must(t, err)
			}
			b := service.Broker{Kind: "pulsar", Address: node.DSN, AdminURL: "http://" + node.AdminAddr, Prefix: namespace, Version: version}
			return b, func() brokerState { return inspectPulsar(t, node, namespace) }
		}}
	}
	return []broker{layout("pulsar", "", ""), layout("pulsar-shared", "all", "v2")}
}

func inspectPulsar(t *testing.T, node testenv.Pulsar, namespace string) (s brokerState) {
	t.Helper()
	get := func(path string, result any) {
		answer, err := node.Admin(t.Context(), http.MethodGet, "persistent/"+path, "")
		must(t, err)
		must(t, json.Unmarshal([]byte(answer), result))
	}
	var topics []string
	get(namespace, &topics)
	for _, topic := range topics {
		var stats struct {
			Subscriptions map[string]struct{ MsgBacklog int }
		}
		get(strings.TrimPrefix(topic, "persistent://")+"/stats?getPreciseBacklog=true", &stats)
		for name, subscription := range stats.Subscriptions {
			s.names = append(s.names, topic+" "+name)
			s.unacknowledged += subscription.MsgBacklog
		}
	}
	return s
}
