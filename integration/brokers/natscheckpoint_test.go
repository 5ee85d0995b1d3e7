package brokers

import (
	"bytes"
	"encoding/json"
	"math"
	"net"
	"slices"
	"testing"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// bucketGate is a dialer whose connections call it before each write to a key-value bucket.
type bucketGate func()

func (g bucketGate) Dial(kind, addr string) (net.Conn, error) {
	conn, err := new(network).Dial(kind, addr)
	if err != nil {
		return nil, err
	}
	return &bucketGateConn{conn, g}, nil
}

type bucketGateConn struct {
	net.Conn

	gate bucketGate
}

func (c *bucketGateConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("PUB $KV.")) {
		c.gate()
	}
	return c.Conn.Write(p)
}

// An instance on a slow link loses each conditional write to an instance near the server.
func TestNATSCheckpointEndsWhileAnotherInstanceKeepsSaving(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		topics            []string
		conflicts, writes int
		pastEnd           bool // the other instance saves a position that the stream does not have
	}{
		"the position is left to the other instance": {[]string{"a"}, math.MaxInt, 1, false},
		"a new topic is written until it is saved":   {[]string{"a", "b"}, 3, 4, false},
		"a reset of the position is written":         {[]string{"a"}, 1, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			cfg, js := natsConfig(t)
			cfg.Stream = "shop"
			near := closing(t, nats.New(cfg))
			saveAndMoveOn := func() {
				harness.Must(t, near.Declare(ctx, transport.Source{Group: "g", Topics: []string{"a"}}))
				send(t, near, "other", "moves the end of the stream")
			}
			saveAndMoveOn()

			writing := make(chan chan struct{})
			cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(bucketGate(func() {
				proceed := make(chan struct{})
				select {
				case writing <- proceed:
				case <-ctx.Done():
				}
				select {
				case <-proceed:
				case <-ctx.Done():
				}
			}))}
			far, declared := closing(t, nats.New(cfg)), make(chan error, 1)
			go func() { declared <- far.Declare(ctx, transport.Source{Group: "g", Topics: c.topics}) }()
			writes := 0
			for done := false; !done; {
				select {
				case proceed := <-writing:
					if writes++; writes <= c.conflicts {
						saveAndMoveOn()
						if c.pastEnd {
							savePositionPastEnd(t, js)
						}
					}
					close(proceed)
				case err := <-declared:
					harness.Must(t, err)
					done = true
				}
			}

			var state struct {
				Patterns []string `json:"patterns"`
			}
			harness.Must(t, json.Unmarshal(savedGroupState(t, js).Data, &state))
			if writes != c.writes || !slices.Equal(state.Patterns, c.topics) {
				t.Errorf("%d writes saved the topics %q, want %d writes and %q", writes, state.Patterns, c.writes, c.topics)
			}
		})
	}
}

func savedGroupState(t *testing.T, js jetstream.JetStream) *jetstream.RawStreamMsg {
	t.Helper()
	bucket, err := js.Stream(t.Context(), "KV_shop_groups")
	harness.Must(t, err)
	last, err := bucket.GetLastMsgForSubject(t.Context(), "$KV.shop_groups.group.>")
	harness.Must(t, err)
	return last
}

func savePositionPastEnd(t *testing.T, js jetstream.JetStream) {
	t.Helper()
	last := savedGroupState(t, js)
	var state map[string]json.RawMessage
	harness.Must(t, json.Unmarshal(last.Data, &state))
	state["acked"] = json.RawMessage("1000")
	data, err := json.Marshal(state)
	harness.Must(t, err)
	_, err = js.Publish(t.Context(), last.Subject, data)
	harness.Must(t, err)
}
