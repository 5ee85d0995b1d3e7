package rocketmq

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
)

// nameServer knows one topic, with one queue on each of its brokers.
type nameServer struct {
	brokers []string
	keys    string
}

// cluster has name servers by address. Any other address is a broker that accepts everything.
type cluster map[string]*nameServer

func (c cluster) respond(addr string, request remoting.Frame) remoting.Frame {
	n := c[addr]
	if n == nil {
		return remoting.Frame{}
	}
	if keys, ok := request.Fields["value"]; ok {
		n.keys = keys
	}
	var brokers []any
	table := map[string]any{}
	for _, name := range n.brokers {
		table[name] = map[string]any{"brokerName": name, "brokerAddrs": map[int]string{0: name}, "perm": 6, "readQueueNums": 1, "writeQueueNums": 1}
		brokers = append(brokers, table[name])
	}
	body, _ := json.Marshal(map[string]any{"brokerDatas": brokers, "queueDatas": brokers, "brokerAddrTable": table})
	return remoting.Frame{Fields: remoting.Fields{"value": n.keys}, Body: body}
}

func sendKey(t *testing.T, tr *Transport, key string) {
	t.Helper()
	m := &transport.Message{ID: "1", Topic: "a", Headers: map[string]string{transport.HeaderKey: key}}
	if err := tr.Send(t.Context(), []*transport.Message{m})[0]; err != nil {
		t.Errorf("key %s: %v", key, err)
	}
}

// Brokers register at a restarted name server one by one, within 30 seconds.
func TestRestartedNameServerNeitherMovesNorStopsKeys(t *testing.T) {
	t.Parallel()
	const all = "a:1;b:1"
	for name, kept := range map[string]string{"with its disk": all, "without its disk": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := cluster{"first:1": {[]string{"a"}, kept}, "second:1": {[]string{"a", "b"}, all}}
				tr := openMock(t, "first:1;second:1", c.respond)
				sendKey(t, tr, "0")
				sendKey(t, tr, "1")
				for addr, n := range c {
					if n.keys != all {
						t.Errorf("%s has the list %q, want %q", addr, n.keys, all)
					}
				}
			})
		})
	}
}

func TestSendingContinuesAfterTheOnlyNameServerRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		only := &nameServer{brokers: []string{"a"}}
		tr := openMock(t, "only:1", cluster{"only:1": only}.respond)
		sendKey(t, tr, "0")
		only.brokers = nil
		time.Sleep(10 * time.Second)
		sendKey(t, tr, "0")
	})
}

func TestRemovalOfABrokerIsNotUndone(t *testing.T) {
	t.Parallel()
	for _, order := range [][]string{{"first:1", "second:1"}, {"second:1", "first:1"}} {
		synctest.Test(t, func(t *testing.T) {
			c := cluster{"first:1": {[]string{"a"}, "a:1;b:1"}, "second:1": {[]string{"a"}, "a:1;b:1"}}
			tr := openMock(t, "first:1;second:1", c.respond)
			for _, addr := range order {
				sendKey(t, tr, "0")
				c[addr].keys = "a:1"
				time.Sleep(10 * time.Second)
			}
			sendKey(t, tr, "1") // it belonged to b
		})
	}
}

func TestKeysWaitUntilAnotherInstanceHasCreatedTheTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		complete := time.Now().Add(200 * time.Millisecond)
		tr := openMock(t, "only:1", func(addr string, request remoting.Frame) remoting.Frame {
			if time.Now().Before(complete) {
				return cluster{addr: {brokers: []string{"a"}}}.respond(addr, request)
			}
			return cluster{addr: {brokers: []string{"a", "b"}}}.respond(addr, request)
		})
		if found, err := tr.require(t.Context(), tr.topic); err != nil || found.keys.String() != "a:1;b:1" {
			t.Errorf("the keys are divided among %q, %v", found.keys, err)
		}
	})
}
