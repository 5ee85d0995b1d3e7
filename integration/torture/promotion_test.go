package torture

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

// TestPromotion replaces the primary under the outbox and the inbox, as a hosted PostgreSQL does.
func TestPromotion(t *testing.T) { //nolint:paralleltest // as TestTorture
	promote(t, size{kills: 3, promotes: true})
}

// TestStalledReplication promotes a standby that lacks commits which the primary has shown.
func TestStalledReplication(t *testing.T) { //nolint:paralleltest // as TestTorture
	promote(t, size{kills: 3, promotes: true, stalls: true})
}

func promote(t *testing.T, s size) {
	t.Helper()
	testenv.Full(t)
	o := short("postgres+rabbitmq")
	o.size, o.seed = s, fromEnv(t, "GOCAP_TORTURE_SEED", time.Now().UnixNano())
	_, b := splitPair(t, o.pair)
	o.roles = rolesFor(b)
	t.Logf("GOCAP_TORTURE_SEED=%d", o.seed)
	v, r := run(t, o)
	t.Logf("%d kills, %v; %d messages, %d seen again at the broker; %d s", r.Kills, r.Faults, r.Messages, r.Again, r.Seconds)
	if text := v.String(); text != "" {
		t.Error(text)
	}
}

// failover is a PostgreSQL primary with a synchronous standby, behind one address.
type failover struct {
	*harness.Replicated

	t        *testing.T
	endpoint *network
	dsn      string // through the endpoint
}

func startFailover(t *testing.T) *failover {
	t.Helper()
	f := &failover{Replicated: harness.StartReplicated(t), t: t}
	f.endpoint = newNetwork(t, "endpoint", f.Primary.Addr)
	f.dsn = strings.Replace(f.Primary.DSN, f.Primary.Addr, f.endpoint.proxy.Listen, 1)
	return f
}

// stall holds back replication. Meanwhile it ends the commits that wait for the standby, as the timeouts of their clients
// would. It lets heartbeats pass, because a lease of the usual length outlasts those timeouts.
func (f *failover) stall() {
	f.Stall()
	for end := time.Now().Add(3 * lease); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		f.CutAllExcept(f.t, "UPDATE%SET beat_at%")
	}
}

// promote kills the primary between two periods of traffic. The address moves first, so that clients
// also meet a server that is still read-only.
func (f *failover) promote(ctx context.Context, s shop, stalls bool) error {
	if err := awaitOrders(ctx, s); err != nil {
		return err
	}
	if stalls {
		f.stall()
	}
	err := f.Primary.Kill()
	f.endpoint.proxy.Stop()
	f.endpoint.proxy.Upstream = f.Standby.Addr
	err = errors.Join(err, f.endpoint.proxy.Start())
	time.Sleep(lease) // the length of the outage
	harness.ExecPostgres(f.t, f.Standby.DSN, "SELECT pg_promote()")
	return errors.Join(err, awaitOrders(ctx, s))
}

// awaitOrders waits for a hundred more orders.
func awaitOrders(ctx context.Context, s shop) error {
	for first := -1; ; time.Sleep(200 * time.Millisecond) {
		facts, err := s.gather(ctx)
		switch {
		case ctx.Err() != nil:
			return errors.Join(errors.New("too few orders were placed"), err)
		case err != nil:
		case first < 0:
			first = len(facts.Placed)
		case len(facts.Placed) >= first+100:
			return nil
		}
	}
}
