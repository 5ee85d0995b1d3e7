package torture

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqs"
)

// sqsBroker is SNS and SQS on a moto of the run's own. Its proxy records what is published.
func sqsBroker() broker {
	var proxies sync.Map // by URL
	return broker{
		name: "sqs", shared: true,
		server: func(tb testing.TB) string {
			tb.Helper()
			p := awssim.StartFor(tb, testenv.StartMoto(tb).DSN)
			proxies.Store(p.URL, p)
			return p.URL
		},
		open: func(addr, via string) (transport.Transport, func() error, error) {
			tr := sqs.New(sqs.Config{AWS: awssim.Config(addr, "", detour(via).dial), Account: awssim.Account, Lease: 3 * time.Second})
			return tr, tr.Close, nil
		},
		listen: func(_ testing.TB, addr, version string) *raw {
			seen := &raw{seen: map[string]int{}}
			p, _ := proxies.Load(addr)
			p.(*awssim.Proxy).Intercept(func(r *awssim.Request) *awssim.Response {
				_, name, _ := strings.Cut(strings.TrimSuffix(r.Form.Get("TopicArn"), ".fifo"), version+"_00")
				for _, entry := range r.Entries() {
					seen.note(strings.ReplaceAll(name, "-", "."), []byte(r.Form.Get(entry+"Message")), false)
				}
				return nil
			})
			return seen
		},
	}
}
