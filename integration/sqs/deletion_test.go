package sqs

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
)

func (a *account) deleteTopic(name string) {
	_, err := a.sns.DeleteTopic(a.t.Context(), &sns.DeleteTopicInput{TopicArn: a.topicARN(name)})
	harness.Must(a.t, err)
}

func (a *account) deleteQueue(name string) {
	_, err := a.sqs.DeleteQueue(a.t.Context(), &awssqs.DeleteQueueInput{QueueUrl: a.queueURL(name)})
	harness.Must(a.t, err)
}

func TestDeletionsAreReportedAndRepaired(t *testing.T) {
	t.Parallel()
	const queue = "g-v1.fifo"
	for name, c := range map[string]struct {
		remove func(*account)
		reason string
	}{
		"subscription": {func(a *account) { a.unsubscribe("a.fifo") }, "the subscription of the queue"},
		"policy":       {func(a *account) { a.setAttribute(queue, "Policy", `{"Statement":[{"Sid":"other"}]}`) }, "removed from the policy"},
		"topic":        {func(a *account) { a.deleteTopic("a.fifo") }, "the subscription of the queue"},
		"queue":        {func(a *account) { a.deleteQueue(queue) }, ".fifo was deleted; requeue the messages that it had"},
	} {
		for _, when := range []string{"running", "stopped"} {
			t.Run(name+"/"+when, func(t *testing.T) {
				t.Parallel()
				a := fullTier(t)
				a.Intercept(rawDelivery)
				harness.Must(t, a.declare("g.v1", "a"))
				if when == "stopped" {
					harness.Must(t, a.declare("g.v1", "a")) // the first check
					c.remove(a)
				}
				bus, seen := harness.Listen(t, a.open(), "a")
				if when == "running" {
					c.remove(a)
				}
				harness.WantReason(t, bus, c.reason)
				testwait.Eventually(t, "messages arrive again", func() bool {
					_ = send(t, a.open(), "a", "again")
					return seen.Len() > 0 && strings.Contains(a.attribute(queue, "Policy"), "gocap")
				})
			})
		}
	}
}

// SNS confirms a message that no queue gets.
func TestSendFailsAfterDeletion(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		remove func(*account)
		result error
	}{
		"subscription": {func(a *account) { a.unsubscribe("a.fifo") }, transport.ErrUnroutable},
		"topic":        {func(a *account) { a.deleteTopic("a.fifo") }, transport.ErrUnroutable},
		"queue":        {func(a *account) { a.deleteQueue("g.fifo") }, transport.ErrBusy},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := fullTier(t)
			a.cfg.RefreshInterval = time.Hour
			a.Intercept(rawDelivery)
			harness.Must(t, a.declare("g", "a"))
			tr := a.open()
			harness.Must(t, send(t, tr, "a", ""))
			c.remove(a)
			if send(t, tr, "a", "") == nil {
				t.Error("a message that no queue has got counts as sent")
			}
			for _, sender := range []transport.Transport{tr, a.open()} {
				if err := send(t, sender, "a", ""); !errors.Is(err, c.result) {
					t.Errorf("got %v, want %v", err, c.result)
				}
			}
			harness.Must(t, a.declare("other", "a"))
			testwait.Eventually(t, "another group's queue takes messages", func() bool { return send(t, tr, "a", "") == nil })
			if found := tr.Audit(t.Context()); len(found.Losses)+len(found.Risks) > 0 {
				t.Errorf("reported %+v", found)
			}
		})
	}
}

// The quota of the checks is far below that of messages. With AllowLoss, it does not hold those up.
func TestDeletionAfterUncheckedSendIsReported(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.AllowLoss = true
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		if r.Action == "sns:GetSubscriptionAttributes" {
			return r.Refuse(http.StatusBadRequest, "Throttling")
		}
		return rawDelivery(r)
	})
	harness.Must(t, a.declare("g", "a"))
	tr := a.open()
	harness.Must(t, send(t, tr, "a", ""))
	if risks := tr.Audit(t.Context()).Risks; !harness.Mentions(risks, "Throttling") {
		t.Errorf("noted %q", risks)
	}
	a.unsubscribe("a.fifo")
	testwait.Eventually(t, "messages wait", func() bool { return errors.Is(send(t, tr, "a", ""), transport.ErrUnroutable) })
	if losses := tr.Audit(t.Context()).Losses; !harness.Mentions(losses, "requeue") {
		t.Errorf("reported %q", losses)
	}
}
