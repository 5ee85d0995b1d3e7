package sqs

import (
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/transporttest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, layout := range []string{"default", "shared", "cap"} {
		t.Run(layout, func(t *testing.T) {
			if layout != "default" {
				testenv.Full(t)
			}
			transporttest.Suite{
				Wait: testwait.Timeout,
				Open: func(t *testing.T) transport.Transport {
					t.Helper()
					a := newAccount(t)
					a.cfg.Lease, a.cfg.RefreshInterval, a.cfg.DotNetCAP = 3*time.Second, time.Hour, layout == "cap"
					if layout == "shared" {
						a.cfg.Topic = "all"
					}
					a.Intercept(rawDelivery)
					return a.open()
				},
				// The receivers of CAP's layout also get the topics that have the same name in SNS.
				OmitTopic: func(topic string) bool { return layout == "cap" && strings.ContainsAny(topic, "-_") },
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
