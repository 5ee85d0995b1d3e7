package torture

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	toxiproxy "github.com/Shopify/toxiproxy/v2"
	"github.com/rs/zerolog"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// network is a way to a server, which can be disturbed.
type network struct {
	mu    sync.Mutex // held while it is disturbed
	hole  *testenv.Hole
	proxy *toxiproxy.Proxy // behind it
}

func newNetwork(tb testing.TB, name, upstream string) *network {
	tb.Helper()
	zerolog.SetGlobalLevel(zerolog.Disabled) // the bandwidth toxic ignores the server's logger
	server := toxiproxy.NewServer(toxiproxy.NewMetricsContainer(nil), zerolog.Nop())
	// A port that nobody else gets while it is cut.
	n := &network{proxy: toxiproxy.NewProxy(server, name, fmt.Sprint("127.0.0.1:", testenv.FreePort(tb)), upstream)}
	must(tb, n.proxy.Start())
	tb.Cleanup(n.proxy.Stop)
	n.hole = testenv.NewHole(tb, n.proxy.Listen)
	return n
}

// addr is where the server is reached.
func (n *network) addr() string { return n.hole.Addr }

// disturb lasts until the fault is over.
func (n *network) disturb(kind string, lasts time.Duration) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	over := time.After(lasts)
	switch kind {
	case forgotten:
		n.hole.Forget()
		<-over
		n.hole.Drop()
		return nil
	case cut:
		n.proxy.Stop()
		<-over
		return n.proxy.Start()
	}
	toxics := map[string]string{
		blackHole: `{"name":"up","type":"timeout","stream":"upstream","attributes":{"timeout":0}}
			{"name":"down","type":"timeout","stream":"downstream","attributes":{"timeout":0}}`,
		halfOpen: `{"name":"down","type":"timeout","stream":"downstream","attributes":{"timeout":0}}`,
		latency:  `{"name":"down","type":"latency","stream":"downstream","attributes":{"latency":150,"jitter":100}}`,
		slowLink: `{"name":"up","type":"bandwidth","stream":"upstream","attributes":{"rate":20}}
			{"name":"down","type":"bandwidth","stream":"downstream","attributes":{"rate":20}}
			{"name":"delay","type":"latency","stream":"downstream","attributes":{"latency":400,"jitter":300}}`,
	}[kind]
	var names []string
	for _, text := range strings.SplitAfter(toxics, "}}") {
		if strings.TrimSpace(text) == "" {
			continue
		}
		toxic, err := n.proxy.Toxics.AddToxicJson(strings.NewReader(text))
		if err != nil {
			return fmt.Errorf("%s: %w", kind, err)
		}
		names = append(names, toxic.Name)
	}
	<-over
	lossless := kind == latency || kind == slowLink
	if !lossless { // what was swallowed is gone: no connection can go on
		n.proxy.Stop()
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	// The last toxic goes first. Toxiproxy leaves a removed toxic in a connection that the toxic has seen end.
	// If a later toxic still runs there, the next one to be added makes Toxiproxy panic.
	for _, name := range slices.Backward(names) {
		if err := n.proxy.Toxics.RemoveToxic(ctx, name); err != nil {
			return fmt.Errorf("after %s: %w", kind, err)
		}
	}
	if lossless {
		return nil
	}
	return n.proxy.Start()
}
