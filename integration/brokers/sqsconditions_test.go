package brokers

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqs"
)

// sqsFixture has only the slow link, rotation and a deleted queue. Package integration/sqs tests permissions and
// foreign messages, and AWS is never full and shows no leader.
func sqsFixture() fixture {
	return fixture{name: "sqs", rotating: rotatingSQS, vanishing: vanishingSQS, plain: func(t *testing.T) opener {
		t.Helper()
		return sqsOpener(t, 0)
	}}
}

func sqsOpener(t *testing.T, lease time.Duration) opener {
	t.Helper()
	url := awssim.StartFor(t, testenv.StartMoto(t).DSN).URL
	return func(n *network) transport.Transport {
		return closing(t, sqs.New(sqs.Config{AWS: awssim.Config(url, "", n.dial), Account: awssim.Account, Topic: "all", Lease: lease}))
	}
}

// Ten of these messages outlast the timeout of a poll, and even one outlasts the lease.
func TestSQSVerySlowLink(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	open := sqsOpener(t, time.Second)
	declareGroups(t, open(nil), "ordered")
	publisher := harness.Start(t, newBus(t, open(nil)))
	want := publishParcels(t, publisher, "", 11, 250_000, cap.WithKey("k"))
	waitSent(t, publisher)
	var seen harness.Journal
	harness.Start(t, newBus(t, open(&network{rate: 200_000}), parcels("ordered", &seen)))
	wantInOrder(t, &seen, want)
}
