package sqs

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/transporttest"
)

// slowCases make hundreds of requests, and moto serves about 50 per second. The full tier runs each
// on the layout that is named here. The last needs a shared topic, with which it would take minutes.
func slowCases() map[string]string {
	return map[string]string{
		"many senders and receivers at once":             "default",
		"odd groups":                                     "default",
		"odd topics":                                     "default",
		"the window bounds what is unanswered":           "default",
		"sending and receiving go on after a cut":        "default",
		"topics without wildcards are literal":           "default",
		"keys stay in order while receivers come and go": "default",
		"a pattern means the same in every group":        "shared",
		"wildcards": "",
	}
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
				OmitCase: func(name string) bool {
					on, slow := slowCases()[name]
					return slow && (on != layout || !testenv.IsFull())
				},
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
