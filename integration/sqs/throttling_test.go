package sqs

import (
	"errors"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
)

// Start would have failed if it could have listed the topic.
func TestExistingQueueWithoutSubscriptionAfterThrottledStart(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.deploy("other", "a")
		v.deploy("g.v1", "b")
		v.cfg.Existing = true
		v.Limit(listing, 0)
		var seen harness.Journal
		bus := harness.Start(t, v.bus(&seen, "a"))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", "m"))
		time.Sleep(time.Second)
		v.Limit(listing, 30)
		time.Sleep(time.Minute)
		if h := bus.Health(t.Context()); !harness.Mentions(h.Reasons, "misses its messages") {
			t.Errorf("reported %q", h.Reasons)
		}
		v.cfg.Existing = false
		v.deploy("g.v1", "a")
		time.Sleep(2 * time.Minute)
		seen.Exactly(t, []string{"m"})
	})
}

func TestMessageWaitsWhileItsCheckHasNoAnswer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		action, code string
		status       int
		copies       int
	}{
		"throttled subscription": {"sns:GetSubscriptionAttributes", "Throttling", http.StatusBadRequest, 1},
		"throttled queue":        {"sqs:GetQueueUrl", "RequestThrottled", http.StatusBadRequest, 1},
		"failing subscription":   {"sns:GetSubscriptionAttributes", "InternalError", http.StatusInternalServerError, 1},
		"throttled listing":      {listing, "Throttling", http.StatusBadRequest, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T, v *virtual) {
				t.Helper()
				v.deploy("g.v1", "a")
				var seen harness.Journal
				bus := harness.Start(t, v.bus(&seen, "a"))
				v.Intercept(func(r *awssim.Request) *awssim.Response {
					if r.Action == c.action {
						return r.Refuse(c.status, c.code)
					}
					return nil
				})
				harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", "m"))
				time.Sleep(3 * time.Minute)
				harness.WantReason(t, bus, c.code)
				if n := v.Requests("sns:PublishBatch"); n != c.copies {
					t.Errorf("published %d copies, want %d", n, c.copies)
				}
				v.Intercept(func(*awssim.Request) *awssim.Response { return nil })
				time.Sleep(5 * time.Minute)
				seen.Exactly(t, []string{"m"})
				if h := bus.Health(t.Context()); !h.OK {
					t.Errorf("reported %q", h.Reasons)
				}
			})
		})
	}
}

func TestMessageOutlastsDeletionDuringThrottledCheck(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		const check = "sns:GetSubscriptionAttributes"
		v.deploy("g", "a")
		bus := harness.Start(t, v.bus(nil))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", "before"))
		time.Sleep(time.Second)
		v.Limit(check, 0)
		v.Unsubscribe("a.fifo", "g.fifo")
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", "during"))
		time.Sleep(10 * time.Second)
		v.Limit(check, 30)
		time.Sleep(time.Minute) // a subscription that is restored before the sender's check would get a copy too
		seen := v.receive(v.open(), "g", "a")
		time.Sleep(10 * time.Minute)
		seen.Exactly(t, []string{"before", "during"})
	})
}

func TestBacklogDrainsAtCheckQuotaWithoutCopies(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.deploy("g", "a")
		v.Limit("sns:GetSubscriptionAttributes", 1)
		tr := v.open()
		for range 20 {
			harness.Must(t, send(t, tr, "a", ""))
		}
		if n := v.Requests("sns:PublishBatch"); n != 20 {
			t.Errorf("20 messages took %d requests", n)
		}
	})
}

func TestRecordedSubscriptionFoundMissingIsNotAssumed(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.deploy("g", "a")
		v.Unsubscribe("a.fifo", "g.fifo")
		v.Intercept(func(r *awssim.Request) *awssim.Response {
			if r.Action == "sns:Subscribe" {
				return r.Refuse(http.StatusForbidden, "AuthorizationError")
			}
			return nil
		})
		tr := v.open()
		v.Limit(listing, 0)
		harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a"}}))
		v.Limit(listing, 30)
		v.receive(tr, "g", "a")
		time.Sleep(10 * time.Second)
		v.Limit(listing, 0)
		if err := send(t, tr, "a", ""); !errors.Is(err, transport.ErrBusy) {
			t.Errorf("got %v, want %v", err, transport.ErrBusy)
		}
	})
}

func TestThrottledFirstListingIsNotRepeatedForEachSend(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.deploy("g", "a")
		v.Limit(listing, 0)
		tr, before := v.open(), v.Requests(listing)
		for range 600 {
			if err := send(t, tr, "a", ""); !errors.Is(err, transport.ErrThrottled) {
				t.Fatalf("got %v, want %v", err, transport.ErrThrottled)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if n := v.Requests(listing) - before; n > 20 {
			t.Errorf("%d listings in a minute", n)
		}
		v.Limit(listing, 30)
		if took := timeUntil(func() bool { return send(t, tr, "a", "") == nil }); took > 11*time.Second {
			t.Errorf("sending resumed after %s", took)
		}
	})
}

func TestSubscriptionIsRestoredWhileTagsAreThrottled(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.cfg.Topic = "all"
		v.cfg.AWS.Retryer = func() aws.Retryer { // the SDK's own waits are random, and can be this long
			return retry.NewStandard(func(o *retry.StandardOptions) {
				o.Backoff = retry.BackoffDelayerFunc(func(attempt int, _ error) (time.Duration, error) { return time.Second << attempt, nil })
			})
		}
		v.deploy("g", "a")
		v.receive(v.open(), "g", "a")
		time.Sleep(10 * time.Second)
		v.Limit("sqs:ListQueueTags", 0)
		v.Unsubscribe("all.fifo", "g.fifo")
		time.Sleep(time.Minute)
		harness.Must(t, send(t, v.open(), "a", ""))
	})
}

func TestLargeGroupGetsItsShareOfTheChecks(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		tr, topics := v.open(), numbered(20)
		v.deploy("large", topics[5:]...)
		v.receive(tr, "large", topics[5:]...)
		for _, topic := range topics[:5] {
			v.deploy(topic, topic)
			v.receive(tr, topic, topic)
		}
		time.Sleep(30 * time.Second) // the listings of the start expire
		for _, topic := range topics[5:] {
			v.Unsubscribe(topic+".fifo", "large.fifo")
		}
		before := v.Requests("sns:Subscribe")
		if took := timeUntil(func() bool { return v.Requests("sns:Subscribe")-before == 15 }); took > 70*time.Second {
			t.Errorf("20 subscriptions took %s to check, at 10 in 30 s", took)
		}
	})
}

// Each repetition hides the messages again, also from receivers whose replies would arrive.
func TestPollIsNotRepeatedAfterItsLease(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.deploy("g", "a")
		harness.Must(t, send(t, v.open(), "a", "m"))
		ids := new(harness.Journal)
		v.Intercept(func(r *awssim.Request) *awssim.Response {
			if r.Action == "sqs:ReceiveMessage" {
				ids.Add(r.SQS.ReceiveRequestAttemptID)
			}
			return nil
		})
		v.LoseReplies(1000)
		v.receive(v.open(), "g", "a")
		time.Sleep(time.Minute)
		if distinct := slices.Compact(ids.Entries()); len(distinct) < 2 {
			t.Errorf("all %d polls of two leases have the ids %q", ids.Len(), distinct)
		}
	})
}

func TestPermanentThrottlingIsPaced(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		const publish = "sns:PublishBatch"
		v.deploy("g", "a")
		v.Limit(publish, 0)
		bus := harness.Start(t, v.bus(nil))
		harness.PublishRange(t, bus, "a", 0, 800)
		before := v.Requests(publish)
		time.Sleep(2 * time.Second)
		if rate := (v.Requests(publish) - before) / 2; rate == 0 || rate > 200 {
			t.Errorf("%d requests per second", rate)
		}
		harness.Stop(t, bus)
	})
}

func TestKeysKeepTheirOrderAtPublishQuota(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		const messages, keys, quota = 300, 15, 20
		v.deploy("g", "a")
		v.Limit("sns:PublishBatch", quota)
		seen, bus := v.receive(v.open(), "g", "a"), harness.Start(t, v.bus(nil))
		for i := range messages {
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", strconv.Itoa(i), cap.WithKey(strconv.Itoa(i%keys))))
		}
		if took := timeUntil(func() bool { return seen.Len() >= messages }); took > (messages/quota+5)*time.Second {
			t.Errorf("%d messages took %s", seen.Len(), took)
		}
		var counts [keys]int
		for _, text := range seen.Entries() {
			i, _ := strconv.Atoi(text)
			if i/keys != counts[i%keys] {
				t.Fatalf("message %d is out of order", i)
			}
			counts[i%keys]++
		}
	})
}
