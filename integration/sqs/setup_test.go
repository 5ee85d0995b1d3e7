package sqs

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqs"
)

func TestProvideTransport(t *testing.T) {
	t.Parallel()
	var tr transport.Transport
	app := fxtest.New(t, fx.NopLogger, cap.ProvideTransport(sqs.New, fullTier(t).cfg), fx.Populate(&tr)).RequireStart()
	harness.Must(t, tr.Check(t.Context()))
	app.RequireStop()
	wantError(t, tr.Check(t.Context()), "closed")
}

func TestStartRefuses(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	start := func(topic string) error {
		return harness.MemoryBus(t, a.open(), harness.Subscribe(topic, new(harness.Journal).Handle)).Start(t.Context())
	}
	wantError(t, start("a.*"), "wildcard")
	harness.Must(t, a.declare("g.v1", "a"))
	a.cfg.Existing = true
	wantError(t, start("b"), "not subscribed")
	wantError(t, a.open().Receive(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"a", "b"}}, nil), "not subscribed")
	wantError(t, a.declare("other", "a"), "does not exist")
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		return r.Refuse(http.StatusForbidden, "InvalidClientTokenId")
	})
	wantError(t, harness.MemoryBus(t, a.open()).Start(t.Context()), "check the credentials")
	a.cfg.Account = ""
	wantError(t, harness.MemoryBus(t, a.open()).Start(t.Context()), "Config.Account")
}

func TestConcurrentStarts(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	var seen harness.Journal
	buses := make([]*cap.Bus, 4)
	for i := range buses {
		buses[i] = harness.MemoryBus(t, a.open(), harness.Subscribe("a", seen.Handle), harness.Subscribe("b", seen.Handle))
	}
	harness.Concurrently(len(buses), len(buses), func(i int) { harness.Start(t, buses[i]) })
	want := append(harness.PublishRange(t, buses[0], "a", 0, 5), harness.PublishRange(t, buses[1], "b", 5, 10)...)
	seen.WaitFor(t, want)
	seen.Exactly(t, want)
	for _, bus := range buses {
		testwait.Eventually(t, "Health is OK", func() bool { return bus.Health(t.Context()).OK })
	}
	if policy := a.attribute("g-v1.fifo", "Policy"); strings.Count(policy, "Sid") != 1 {
		t.Errorf("the policy is %s", policy)
	}
}

// The bus sends nothing until Declare succeeds, and a quota may never admit a check of all topics.
func TestThrottledDeclareEnds(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.AWS.RetryMaxAttempts, a.cfg.RefreshInterval = 1, 10*time.Millisecond
	var lists atomic.Int32
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		if r.Action == "sns:ListSubscriptionsByTopic" && lists.Add(1)%2 == 0 {
			return r.Refuse(http.StatusBadRequest, "Throttling")
		}
		return rawDelivery(r)
	})
	tr, src := a.open(), transport.Source{Group: "g", Topics: []string{"a", "b", "c"}}
	for range len(src.Topics) - 1 {
		wantError(t, tr.Declare(t.Context(), src), "Throttling")
	}
	time.Sleep(a.cfg.RefreshInterval) // the first topics are due again
	harness.Must(t, tr.Declare(t.Context(), src))
}

func TestPolicyIsExtended(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	_, err := a.sqs.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: new(a.cfg.Prefix + "g.fifo"), Attributes: map[string]string{
		"FifoQueue": "true", "Policy": `{"Version":"2012-10-17","Id":"theirs","Statement":{"Sid":"audit","Effect":"Allow","Action":"sqs:GetQueueUrl"}}`,
	}})
	harness.Must(t, err)
	harness.Must(t, a.declare("g", "a"))
	tr := a.open()
	harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a", "b"}}))
	if policy := a.attribute("g.fifo", "Policy"); strings.Count(policy, "Sid") != 2 || !strings.Contains(policy, "theirs") || !strings.Contains(policy, "audit") {
		t.Errorf("the policy is %s", policy)
	}
	if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
		t.Errorf("reported %q", losses)
	}
}

func TestSubscriptionThatDropsMessagesIsNoted(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.DotNetCAP = true
	bus, _ := harness.Listen(t, a.open(), "a")
	for name, value := range map[string]string{"RawMessageDelivery": "true", "FilterPolicy": `{"color":["red"]}`} {
		_, err := a.sns.SetSubscriptionAttributes(t.Context(), &sns.SetSubscriptionAttributesInput{
			SubscriptionArn: a.subscription("a"), AttributeName: &name, AttributeValue: &value,
		})
		harness.Must(t, err)
		harness.WantNote(t, bus, name)
	}
}

func TestHealthNotes(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	bus, _ := harness.Listen(t, a.open(), "a", subscribe.Timeout(time.Minute))
	harness.WantNote(t, bus, "wait for 14 days")
	if notes := bus.Health(t.Context()).Notes; harness.Mentions(notes, "MaximumMessageSize") {
		t.Errorf("a new queue has the notes %q", notes)
	}
	a.setAttribute("g-v1.fifo", "MessageRetentionPeriod", "3600")
	harness.WantNote(t, bus, "wait for 1h0m0s")
	a.setAttribute("g-v1.fifo", "MaximumMessageSize", "262144")
	harness.WantNote(t, bus, "MaximumMessageSize")
	a.setAttribute("g-v1.fifo", "KmsMasterKeyId", "alias/aws/sqs")
	harness.WantNote(t, bus, "alias/aws/sqs")
	if settings := bus.Health(t.Context()).Settings; len(settings) != 1 || !harness.Mentions(settings, "wait for 1h0m0s") {
		t.Errorf("the quiet settings are %q, want only the retention", settings)
	}
	harness.Must(t, a.declare("dead", "b"))
	a.setAttribute("g-v1.fifo", "RedrivePolicy", `{"maxReceiveCount":3,"deadLetterTargetArn":"`+a.attribute("dead.fifo", "QueueArn")+`"}`)
	harness.WantNote(t, bus, "RedrivePolicy")
	a.Allow("test", "sqs:GetQueueAttributes", "sqs:ReceiveMessage")
	harness.WantNote(t, bus, "could not be checked or repaired")
}

// documentedActions returns the actions of each IAM policy in the manual.
func documentedActions(t *testing.T) (policies [][]string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/sqs.md")
	harness.Must(t, err)
	for _, block := range regexp.MustCompile("(?s)```json(.*?)```").FindAllSubmatch(page, -1) {
		var policy struct{ Statement []struct{ Action []string } }
		harness.Must(t, json.Unmarshal(block[1], &policy))
		var actions []string
		for _, s := range policy.Statement {
			actions = append(actions, s.Action...)
		}
		policies = append(policies, slices.Sorted(slices.Values(actions)))
	}
	return policies
}

func TestDocumentedPolicies(t *testing.T) {
	t.Parallel()
	for _, layout := range []string{"default", "shared", "cap"} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			a, queue := fullTier(t), "g-v1.fifo"
			a.setLayout(layout)
			if a.cfg.DotNetCAP {
				queue = "g-v1"
			}
			for i, actions := range documentedActions(t) {
				user := []string{"creating", "existing"}[i]
				a.Allow(user, actions...)
				a.cfg.AWS, a.cfg.Existing, a.cfg.Lease = awssim.Config(a.URL, user, nil), user == "existing", time.Second
				t.Run(user, func(t *testing.T) {
					a := a.in(t)
					deliveries := a.receive("g.v1", "a")
					harness.Must(t, a.open().Verify(t.Context()))
					harness.Must(t, send(t, a.open(), "a", user))
					if user == "creating" {
						a.setAttribute(queue, "Policy", `{"Statement":[{"Sid":"other"}]}`)
					}
					held := next(t, deliveries)
					testwait.Eventually(t, "the delivery is renewed", func() bool { return slices.Contains(a.Called(user), "sqs:ChangeMessageVisibility") })
					harness.Must(t, held.Ack())
					testwait.Eventually(t, "every action is needed", func() bool { return len(a.Called(user)) >= len(actions) })
				})
				if called := a.Called(user); !slices.Equal(called, actions) {
					t.Errorf("called %q, but the policy has %q", called, actions)
				}
			}
		})
	}
}

func TestExistingWithoutListing(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	harness.Must(t, a.declare("g.v1", "a"))
	a.cfg.Existing = true
	a.Allow("test", "sns:Publish", "sqs:GetQueueUrl", "sqs:GetQueueAttributes", "sqs:ReceiveMessage", "sqs:DeleteMessage", "sqs:ChangeMessageVisibility")
	bus, seen := harness.Listen(t, a.open(), "a")
	seen.WaitFor(t, harness.PublishRange(t, bus, "a", 0, 3))
	harness.WantNote(t, bus, "sns:ListSubscriptionsByTopic is denied")
}

// With AllowUnroutable, the first messages for a service's own group would be discarded.
func TestNewSubscriptionIsListedLate(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		if r.Action == "sns:ListSubscriptionsByTopic" {
			return &awssim.Response{Status: http.StatusOK, Body: []byte("<Response><ListSubscriptionsByTopicResult/></Response>")}
		}
		return rawDelivery(r)
	})
	tr := a.open()
	harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a"}}))
	if err := send(t, tr, "a", ""); errors.Is(err, transport.ErrUnroutable) {
		t.Error(err)
	}
}
