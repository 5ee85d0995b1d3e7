package rocketmq

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rocketmq"
)

// peer is testdata/Peer.java on a new topic.
type peer struct {
	t         *testing.T
	commands  io.Writer
	done, got harness.Journal
}

// startPeer also returns a configuration that routes order.placed to the tag PLACED of the peer's topic.
func startPeer(t *testing.T) (*peer, rocketmq.Config) {
	t.Helper()
	node := rocketnode.Shared(t)
	topic := node.CreateTopic(t, rocketnode.Name(), 7)
	args := slices.Concat(node.Java[1:], []string{"testdata/Peer.java", node.NameServer.Addr, rocketnode.Admin, rocketnode.Password, topic})
	cmd := exec.CommandContext(t.Context(), node.Java[0], args...) //nolint:gosec // the test chooses the arguments
	cmd.Stderr = t.Output()
	commands, err := cmd.StdinPipe()
	harness.Must(t, err)
	output, err := cmd.StdoutPipe()
	harness.Must(t, err)
	harness.Must(t, cmd.Start())
	p := &peer{t: t, commands: commands}
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	reading.Go(func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			if message, ok := strings.CutPrefix(lines.Text(), "got "); ok {
				p.got.Add(message)
			} else if lines.Text() == "done" {
				p.done.Add("")
			}
		}
		_ = cmd.Wait() // it is killed when the test ends
	})
	cfg := newConfig(node)
	cfg.Routes = map[string]rocketmq.Route{"order.placed": {Topic: topic, Tag: "PLACED"}}
	return p, cfg
}

func (p *peer) do(words ...any) {
	p.t.Helper()
	before := p.done.Len()
	_, err := fmt.Fprintln(p.commands, words...)
	harness.Must(p.t, err)
	p.done.Wait(p.t, before+1)
}

func TestReceivesFromJava(t *testing.T) {
	t.Parallel()
	java, cfg := startPeer(t)
	var seen harness.Journal
	bus := start(t, cfg, harness.Subscribe("order.placed", func(ctx context.Context, m *cap.Message) error {
		return seen.Handle(ctx, fmt.Sprint(m.Headers["TAGS"], m.Headers["KEYS"], m.Headers["city"], string(m.Body)))
	}, subscribe.Sequential("orders")))
	java.do("send", "OTHER", "k", "skipped", 1, "zlib")
	var want []string
	for _, compression := range []string{"zlib", "lz4", "zstd"} {
		for _, repetitions := range []int{1, 100_000} { // Java compresses from 4 KiB on
			java.do("send", "PLACED", "k", compression, repetitions, compression)
			want = append(want, "PLACEDk杭州"+strings.Repeat(compression, repetitions))
		}
	}
	seen.Wait(t, len(want))
	if got := seen.Entries(); !slices.Equal(got, want) {
		t.Errorf("handled %.40q, want %.40q", got, want)
	}
	harness.WantNote(t, bus, `skips the messages with tag "OTHER"`)
	wantNoAttention(t, bus)
}

// A Java consumer sees no difference between the two producers, not even in the queue of a key.
func TestSendsToJava(t *testing.T) {
	t.Parallel()
	java, cfg := startPeer(t)
	bus := start(t, cfg)
	orders := []string{"1", "order-1234567890", "polygenelubricants", "订单🚀"} // the third has the lowest hash
	for _, key := range orders {
		java.do("send", "PLACED", key, "body", 1, "zlib")
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", "body", cap.WithCodec(transport.Bytes),
			cap.WithKey(key), cap.WithHeader("KEYS", key), cap.WithHeader("city", "杭州"), cap.WithHeader("TAGS", "no tag")))
	}
	java.do("consume", rocketnode.Name(), "PLACED")
	java.got.Wait(t, 2*len(orders))
	if got := java.got.Sorted(); len(slices.Compact(slices.Clone(got))) != len(orders) {
		t.Errorf("Java received %q, want each message from both producers", got)
	}
}

func TestContinuesAfterAJavaGroup(t *testing.T) {
	t.Parallel()
	java, cfg := startPeer(t)
	cfg.Groups = map[string]string{"g.v1": rocketnode.Name()}
	produce := func(text string) (texts []string) {
		for key := range 7 {
			texts = append(texts, fmt.Sprint(text, key))
			java.do("send", "PLACED", key, texts[key], 1, "zlib")
		}
		return texts
	}
	produce("before")
	java.do("consume", cfg.Groups["g.v1"], "PLACED")
	java.got.Wait(t, 7)
	tr := open(t, cfg)
	waitCommitted(t, tr, "order.placed")

	bus, seen := harness.Listen(t, tr, "order.placed", subscribe.Codec(transport.Bytes))
	harness.WantNote(t, bus, "stop the old instances")
	produce("during")
	java.got.Wait(t, 14)
	java.do("send", "PLACED", "k", "failing", 1, "zlib")
	testwait.Eventually(t, "Java retries the failing message", func() bool { return java.got.Len() > 15 })
	java.do("stop")
	want := append(produce("after"), "failing")
	seen.WaitFor(t, want)
	waitCommitted(t, tr, "order.placed")
	seen.Exactly(t, want)
	wantNoAttention(t, bus)

	harness.Stop(t, bus)
	handled := java.got.Len()
	produce("back")
	java.do("consume", cfg.Groups["g.v1"], "PLACED")
	java.got.Wait(t, handled+7)
	if got := java.got.Entries()[handled:]; harness.Mentions(got, "after") {
		t.Errorf("after the way back, Java received %q", got)
	}
}

func TestJavaReusesAMessageWithOtherKeys(t *testing.T) {
	t.Parallel()
	java, cfg := startPeer(t)
	addKeys := func(seen *harness.Journal) func(context.Context, *cap.Message) error {
		return func(ctx context.Context, m *cap.Message) error { return seen.Handle(ctx, m.Headers["KEYS"]) }
	}
	var plain, mapped harness.Journal
	bus := start(t, cfg, harness.Subscribe("order.placed", addKeys(&plain)))
	harness.StartBus(t, memstore.New(memstore.Config{}), open(t, cfg),
		harness.WithSubscriptions(subscribe.To("order.placed", addKeys(&mapped), subscribe.Group("mapped"))), func(o *cap.Options) {
			o.MapForeign = func(m *cap.Message) (transport.Identity, error) {
				return transport.Identity{ID: m.ID + "/" + m.Headers["KEYS"]}, nil
			}
		})
	java.do("reuse", "PLACED", "a", "b", "c", "a", "b", "c")
	want := []string{"a", "b", "c"}
	mapped.WaitFor(t, want)
	plain.Wait(t, 1)
	waitCommitted(t, open(t, cfg), "order.placed")
	op, err := bus.Operator()
	harness.Must(t, err)
	page, err := op.List(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Page{Limit: 10})
	harness.Must(t, err)
	if len(page.Messages) != 2 || plain.Len() != 1 {
		t.Errorf("handled %q and kept %d messages as failed, want one and two", plain.Entries(), len(page.Messages))
	}
	mapped.Exactly(t, want)
}

func TestJavaPropertiesPassBothWays(t *testing.T) {
	t.Parallel()
	java, cfg := startPeer(t)
	names := []string{"TRANS_ID", "REAL_AMOUNT", "_tenant", "__TypeId__"}
	var seen harness.Journal
	bus := start(t, cfg, harness.Subscribe("order.placed", func(_ context.Context, m *cap.Message) error {
		var values []string
		for _, name := range names {
			values = append(values, m.Headers[name])
		}
		seen.Add(strings.Join(values, " "))
		return nil
	}))
	java.do("set", strings.Join(names, " "))
	java.do("send", "PLACED", "k", "body", 1, "zlib")
	var headers []cap.PublishOption
	for _, name := range names {
		headers = append(headers, cap.WithHeader(name, "go"))
	}
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", "body", headers...))
	seen.WaitFor(t, []string{"java java java java", "go go go go"})
	java.do("consume", rocketnode.Name(), "PLACED")
	java.got.Wait(t, 2)
	if got := java.got.Entries(); !harness.Mentions(got, "[go, go, go, go]") {
		t.Errorf("Java received %q", got)
	}
}
