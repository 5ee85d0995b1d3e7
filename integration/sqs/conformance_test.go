package sqs

import (
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/transporttest"
)

// omitted keeps the requests within what moto serves: 50 per second, and a tenth of that on a busy machine.
func omitted(layout, name string) bool {
	switch name {
	case "wildcards": // moto copies each message to 35 queues, and other requests time out meanwhile
		return true
	case "topics without wildcards are literal", "odd groups", "many senders and receivers at once",
		"the window bounds what is unanswered", "keys stay in order while receivers come and go":
		return layout != "default" || os.Getenv("GOCAP_SQS_CASES") != "all"
	case "odd topics", "sending and receiving go on after a cut":
		return layout != "default" || !testenv.IsFull()
	}
	return false
}

func TestConformance(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, layout := range []string{"default", "shared", "cap"} { //nolint:paralleltest // moto serves one request at a time
		t.Run(layout, func(t *testing.T) {
			if layout != "default" {
				testenv.Full(t)
			}
			var accounts sync.Map
			transporttest.Suite{
				Wait: testwait.Timeout,
				Open: func(t *testing.T) transport.Transport {
					t.Helper()
					a := newAccount(t)
					a.cfg.Lease, a.cfg.RefreshInterval = 6*time.Second, time.Hour
					a.setLayout(layout)
					a.Intercept(rawDelivery)
					tr := a.open()
					accounts.Store(tr, a)
					return tr
				},
				Cut: func(_ *testing.T, tr transport.Transport) {
					a, _ := accounts.Load(tr)
					a.(*account).Cut()
				},
				SurvivesCut: true,
				// The receivers of CAP's layout also get the topics that have the same name in SNS.
				OmitTopic: func(topic string) bool { return layout == "cap" && strings.ContainsAny(topic, "-_") },
				OmitCase:  func(name string) bool { return omitted(layout, name) },
			}.Run(t)
		})
	}
}

// rawDelivery saves the time that moto needs for an RSA key for each subscription with envelopes.
func rawDelivery(r *awssim.Request) *awssim.Response {
	if r.Action == "sns:Subscribe" {
		r.Form.Set("Attributes.entry.1.key", "RawMessageDelivery")
		r.Form.Set("Attributes.entry.1.value", "true")
	}
	return nil
}
