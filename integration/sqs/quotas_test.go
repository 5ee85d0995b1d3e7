package sqs

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqs"
)

const listing = "sns:ListSubscriptionsByTopic"

// virtual is an account in virtual time, with the default settings of the transport and the bus.
type virtual struct {
	*awssim.Memory

	t   *testing.T
	cfg sqs.Config
}

func inVirtualTime(t *testing.T, test func(*testing.T, *virtual)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := awssim.NewMemory(t)
		test(t, &virtual{m, t, sqs.Config{AWS: m.Config(), Account: awssim.Account}})
	})
}

func (v *virtual) open() *sqs.Transport { return sqs.New(v.cfg) }

// deploy declares a group twice, after which the queue's tags record its subscriptions.
func (v *virtual) deploy(group string, topics ...string) {
	for range 2 {
		harness.Must(v.t, v.open().Declare(v.t.Context(), transport.Source{Group: group, Topics: topics}))
	}
}

func (v *virtual) bus(seen *harness.Journal, topics ...string) *cap.Bus {
	var subs []subscribe.Subscription
	for _, topic := range topics {
		subs = append(subs, harness.Subscribe(topic, seen.Handle))
	}
	return harness.NewBus(v.t, memstore.New(memstore.Config{}), v.open(), harness.WithSubscriptions(subs...), func(o *cap.Options) {
		o.PollInterval, o.FallbackWindow = 0, 0
	})
}

// receive records the bodies that a group gets until the test ends.
func (v *virtual) receive(tr transport.Transport, group string, topics ...string) *harness.Journal {
	seen, ctx := new(harness.Journal), v.t.Context()
	var receiver sync.WaitGroup
	receiver.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			_ = tr.Receive(ctx, transport.Source{Group: group, Topics: topics, Window: 10}, func(_ context.Context, batch []transport.Delivery) {
				for _, d := range batch {
					text, _ := strconv.Unquote(string(d.Message().Body))
					seen.Add(text)
					_ = d.Ack()
				}
			})
		}
	})
	v.t.Cleanup(receiver.Wait)
	return seen
}

// timeUntil returns how long a condition takes to hold, or ten minutes.
func timeUntil(condition func() bool) time.Duration {
	began := time.Now()
	for !condition() && time.Since(began) < 10*time.Minute {
		time.Sleep(100 * time.Millisecond)
	}
	return time.Since(began)
}

func numbered(n int) (topics []string) {
	for i := range n {
		topics = append(topics, "t"+strconv.Itoa(i))
	}
	return topics
}

func TestRestartStaysWithinListingQuota(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		topics := numbered(50)
		v.deploy("g.v1", topics...)
		harness.Must(t, send(t, v.open(), "t0", "waiting"))
		v.Limit(listing, 30)
		v.Limit("sqs:ListQueueTags", 30)
		var seen harness.Journal
		var starts sync.WaitGroup
		before := v.Requests(listing)
		for range 20 {
			bus := v.bus(&seen, topics...)
			starts.Go(func() { harness.Start(t, bus) })
		}
		first := timeUntil(func() bool { return seen.Len() > 0 })
		starts.Wait()
		atStart := v.Requests(listing) - before
		time.Sleep(2 * time.Minute)
		rate := float64(v.Requests(listing)-before-atStart) / 120
		t.Logf("the first message took %s, the starts made %d listings, and the checks %.1f per second", first, atStart, rate)
		if first > time.Second || atStart > 30+20 || rate > 20*10/30.0 {
			t.Error("want a second, the quota and one refusal per instance, and 10 per instance in 30 s")
		}
		v.Unsubscribe("t7.fifo", "g-v1.fifo")
		time.Sleep(time.Second)
		tr := v.open()
		if took := timeUntil(func() bool { return send(t, tr, "t7", "") == nil }); took > 160*time.Second {
			t.Errorf("the repair took %s, which is more than a round of checks", took)
		}
	})
}

func TestSenderStaysWithinListingBudget(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		topics, tr := numbered(50), v.open()
		v.deploy("g", topics...)
		before := v.Requests(listing)
		for range 8 {
			for _, topic := range topics {
				harness.Must(t, send(t, tr, topic, ""))
			}
			time.Sleep(29 * time.Second)
		}
		if n := v.Requests(listing) - before - len(topics); n == 0 || n > 8*10 {
			t.Errorf("%d repeated listings in eight intervals", n)
		}
	})
}

func TestKnownTopicsMoveWithoutListings(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.cfg.AllowLoss = true
		v.deploy("g.v1", "a", "b")
		publisher := v.open()
		harness.Must(t, send(t, publisher, "a", "0"))
		v.Intercept(func(r *awssim.Request) *awssim.Response {
			if r.Action == listing {
				return r.Refuse(http.StatusInternalServerError, "InternalError")
			}
			return nil
		})
		time.Sleep(time.Minute)
		harness.Must(t, send(t, publisher, "a", "1"))
		v.Limit(listing, 0)
		var seen harness.Journal
		bus := harness.Start(t, v.bus(&seen, "a", "b"))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "b", "2"))
		if took := timeUntil(func() bool { return seen.Len() == 3 }); took > time.Second {
			t.Errorf("the messages took %s", took)
		}
		time.Sleep(time.Minute)
		harness.WantNote(t, bus, "could not be checked for the topic b.fifo")
		v.cfg.Existing = true
		harness.Must(t, v.open().Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"a", "b"}}))
	})
}

// Another group would take the message, which would then count as sent.
func TestAssumedSubscriptionIsRestoredBeforeSend(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.deploy("other", "a")
		v.deploy("g.v1", "a")
		v.Unsubscribe("a.fifo", "g-v1.fifo")
		var seen harness.Journal
		v.Limit(listing, 0)
		bus := harness.Start(t, v.bus(&seen, "a"))
		v.Limit(listing, 30)
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", "m"))
		time.Sleep(time.Second)
		seen.Exactly(t, []string{"m"})
		harness.WantReason(t, bus, "before this instance started")
	})
}

// The publisher is another service, and the other group's queue lets its messages count as sent.
func TestStartRestoresSubscriptionsThatOnlyTheTagsHave(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		topics := numbered(20)
		v.deploy("other", topics...)
		v.deploy("g.v1", topics...)
		for _, topic := range topics {
			v.Unsubscribe(topic+".fifo", "g-v1.fifo")
		}
		var seen harness.Journal
		harness.Start(t, v.bus(&seen, topics...))
		publisher := v.open()
		for _, topic := range topics {
			harness.Must(t, send(t, publisher, topic, topic))
		}
		time.Sleep(time.Minute)
		seen.Exactly(t, topics)
	})
}

func TestSubscriptionFoundMissingIsNotAssumed(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		tr := v.open()
		harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a"}}))
		harness.Must(t, send(t, tr, "a", ""))
		v.Unsubscribe("a.fifo", "g.fifo")
		v.Limit(listing, 0)
		for range 2 {
			if err := send(t, tr, "a", ""); !errors.Is(err, transport.ErrBusy) {
				t.Errorf("got %v, want %v", err, transport.ErrBusy)
			}
		}
	})
}

func TestOldBacklogDrainsAtPublishQuota(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		const backlog, quota = 4000, 300
		v.deploy("g", "a")
		bus := harness.Start(t, v.bus(nil))
		v.Intercept(func(r *awssim.Request) *awssim.Response { return r.Refuse(http.StatusBadRequest, "ExpiredToken") })
		harness.PublishRange(t, bus, "a", 0, backlog)
		time.Sleep(20 * time.Minute)
		sent := new(harness.Journal)
		v.Limit("sns:PublishBatch", quota)
		v.Intercept(func(r *awssim.Request) *awssim.Response {
			for range r.Entries() {
				sent.Add("")
			}
			return nil
		})
		before := v.Requests("sns:PublishBatch")
		took := timeUntil(func() bool { return sent.Len() >= backlog })
		t.Logf("%d messages took %s and %d requests", sent.Len(), took, v.Requests("sns:PublishBatch")-before)
		if took > (backlog/quota+5)*time.Second {
			t.Error("the quota was not used")
		}
		harness.WantNote(t, bus, "SNS has throttled sends")
		if sent.Len() != backlog {
			t.Errorf("sent %d messages", sent.Len())
		}
		v.Limit("sns:PublishBatch", 0)
		harness.PublishRange(t, bus, "a", 0, 1)
		time.Sleep(2 * time.Minute)
		harness.WantReason(t, bus, "Throttling")
	})
}

func TestThrottledTagsHoldUpOnlyOneKey(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		v.cfg.Topic = "all"
		tr := v.open()
		harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a"}}))
		v.Limit("sqs:ListQueueTags", 0)
		for _, c := range [][3]string{{"a", "k", "before"}, {"unwanted", "k", ""}, {"a", "k", "behind"}, {"a", "other", "free"}} {
			m := harness.Message(c[0], c[2])
			m.Headers[transport.HeaderKey] = c[1]
			harness.Must(t, tr.Send(t.Context(), []*transport.Message{m})[0])
		}
		seen := v.receive(tr, "g", "a")
		want := func(after time.Duration, bodies ...string) {
			time.Sleep(after)
			if got := seen.Entries(); !slices.Equal(got, bodies) {
				t.Errorf("got %q, want %q", got, bodies)
			}
		}
		want(time.Second, "before", "free")
		want(time.Minute, "before", "free")
		if risks := tr.Audit(t.Context()).Risks; !harness.Mentions(risks, "hold up their keys") {
			t.Errorf("noted %q", risks)
		}
		v.Limit("sqs:ListQueueTags", 30)
		want(10*time.Second, "before", "free", "behind")
	})
}

func TestSubscriberInAnotherAccount(t *testing.T) {
	t.Parallel()
	for _, ours := range []string{"before the first send", "later"} {
		t.Run(ours, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T, v *virtual) {
				t.Helper()
				v.ResetTopic("a.fifo")
				v.SubscribeForeign("a.fifo", "theirs.fifo")
				tr := v.open()
				if ours == "later" {
					harness.Must(t, send(t, tr, "a", ""))
					time.Sleep(time.Minute)
				}
				v.deploy("g", "a")
				for range 2 {
					harness.Must(t, send(t, tr, "a", ""))
					if found := tr.Audit(t.Context()); len(found.Losses)+len(found.Risks) > 0 {
						t.Errorf("reported %+v", found)
					}
					v.Unsubscribe("a.fifo", "theirs.fifo")
					time.Sleep(time.Minute)
				}
				harness.Must(t, send(t, tr, "a", ""))
				v.Unsubscribe("a.fifo", "g.fifo")
				if send(t, tr, "a", "") == nil {
					t.Error("a message that no queue has got counts as sent")
				}
			})
		})
	}
}

func TestPublisherReportsRecreatedTopic(t *testing.T) {
	t.Parallel()
	for _, then := range []string{"sends", "is idle"} {
		t.Run(then, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T, v *virtual) {
				t.Helper()
				v.deploy("g", "a")
				tr := v.open()
				harness.Must(t, send(t, tr, "a", ""))
				v.ResetTopic("a.fifo")
				harness.Must(t, send(t, tr, "a", "lost"))
				time.Sleep(time.Minute)
				if then == "sends" && !errors.Is(send(t, tr, "a", ""), transport.ErrUnroutable) {
					t.Error("the message is not kept")
				}
				if losses := tr.Audit(t.Context()).Losses; !harness.Mentions(losses, "created again") {
					t.Errorf("reported %q", losses)
				}
			})
		})
	}
}

// The SDK makes three attempts, so the fourth is that of the next Receive.
func TestLostReplyIsFetchedAgain(t *testing.T) {
	t.Parallel()
	for _, lost := range []int{1, 3} {
		inVirtualTime(t, func(t *testing.T, v *virtual) {
			t.Helper()
			v.deploy("g", "a")
			harness.Must(t, send(t, v.open(), "a", "m"))
			v.LoseReplies(lost)
			seen := v.receive(v.open(), "g", "a")
			if took := timeUntil(func() bool { return seen.Len() > 0 }); took > 10*time.Second {
				t.Errorf("after %d lost replies, the message took %s", lost, took)
			}
			time.Sleep(time.Minute)
			seen.Exactly(t, []string{"m"})
		})
	}
}
