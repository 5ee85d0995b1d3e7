package brokers

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

func natsFixture() fixture {
	return fixture{
		name: "nats", rotating: rotatingNATS, vanishing: vanishingNATS,
		plain: func(t *testing.T) opener {
			t.Helper()
			return natsOpener(t, nats.Config{URL: startNATS(t, nil).ClientURL(), AllowLoss: true})
		},
		restricted: func(t *testing.T) (_, _ transport.Transport) {
			t.Helper()
			addr := configureNATS(t, "authorization { users: ["+natsUser("publisher", natsPublisher)+natsUser("consumer", natsConsumer)+"] }").Addr()
			return closing(t, nats.New(nats.Config{URL: fmt.Sprintf("nats://publisher:p@%s", addr), AllowLoss: true})),
				closing(t, nats.New(nats.Config{URL: fmt.Sprintf("nats://consumer:p@%s", addr), AllowLoss: true}))
		},
		small: func(t *testing.T) opener {
			t.Helper()
			url := startNATS(t, func(o *server.Options) { o.JetStreamMaxStore = 4 << 20 }).ClientURL()
			return natsOpener(t, nats.Config{URL: url, AllowLoss: true, Retention: time.Millisecond, RefreshInterval: refresh})
		},
		cluster: func(t *testing.T) (opener, []func()) {
			t.Helper()
			nodes := startNATSCluster(t)
			return natsOpener(t, nats.Config{URL: nodes.url(), Stream: "order", Subjects: []string{"order.>"}, Replicas: 3, AckWait: lease}), []func(){
				func() { nodes.stepDown(t, "order") },
				func() { nodes.stepDown(t, "KV_order_groups") },
				func() { nodes.leader(t, "order").Shutdown() },
			}
		},
		foreign: func(t *testing.T) (transport.Transport, func(rawMessage) bool) {
			t.Helper()
			cfg, js := natsConfig(t)
			return closing(t, nats.New(cfg)), func(m rawMessage) bool {
				msg := natsgo.NewMsg("gocap.order.placed")
				msg.Data = m.body
				for _, header := range m.headers {
					msg.Header.Add(header[0], header[1])
				}
				_, err := js.PublishMsg(t.Context(), msg)
				harness.Must(t, err)
				return true
			}
		},
	}
}

func natsOpener(t *testing.T, cfg nats.Config) opener {
	t.Helper()
	return func(n *network) transport.Transport {
		cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(n)}
		return closing(t, nats.New(cfg))
	}
}

// The subjects that docs/nats.md lists.
const (
	natsCommon    = "$JS.API.INFO $JS.API.STREAM.INFO.gocap $JS.API.STREAM.CREATE.gocap "
	natsPublisher = natsCommon + "gocap.>"
	natsConsumer  = natsCommon + `$JS.API.STREAM.PURGE.gocap $JS.API.STREAM.MSG.GET.gocap
		$JS.API.CONSUMER.LIST.gocap $JS.API.CONSUMER.*.gocap.> $JS.API.CONSUMER.MSG.NEXT.gocap.* $JS.ACK.> $KV.gocap_groups.>
		$JS.API.STREAM.INFO.KV_gocap_groups $JS.API.STREAM.CREATE.KV_gocap_groups $JS.API.STREAM.UPDATE.KV_gocap_groups
		$JS.API.STREAM.MSG.GET.KV_gocap_groups $JS.API.CONSUMER.*.KV_gocap_groups.> $JS.API.CONSUMER.MSG.NEXT.KV_gocap_groups.*`
)

func natsUser(name, subjects string) string {
	return fmt.Sprintf(`{user: %s, password: p, permissions: {subscribe: "_INBOX.>", publish: ["%s"]}},`, name, strings.Join(strings.Fields(subjects), `", "`))
}

// configureNATS starts a server with the text of a configuration file.
func configureNATS(t *testing.T, text string) *server.Server {
	t.Helper()
	file := filepath.Join(t.TempDir(), "nats.conf")
	harness.Must(t, os.WriteFile(file, []byte("server_name: test\n"+text), 0o600))
	return startNATS(t, func(o *server.Options) {
		harness.Must(t, o.ProcessConfigFile(file))
		o.AuthTimeout = 30
	})
}
