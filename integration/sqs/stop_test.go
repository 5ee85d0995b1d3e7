package sqs

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport"
)

// logged returns the log of the transports that are opened from now on.
func (v *virtual) logged() *harness.LogBuffer {
	log := new(harness.LogBuffer)
	v.cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
	return log
}

// publisher returns a started bus that has sent one message of each topic.
func (v *virtual) publisher(topics ...string) *cap.Bus {
	v.deploy("g", topics...)
	bus := harness.Start(v.t, v.bus(nil))
	for _, topic := range topics {
		harness.Must(v.t, bus.Publish(v.t.Context(), cap.NoTx, topic, ""))
	}
	harness.Must(v.t, bus.Flush(v.t.Context()))
	return bus
}

// stop returns how long a bus takes to stop, to a tenth of a second, and how many listings it makes.
func (v *virtual) stop(ctx context.Context, bus *cap.Bus) (time.Duration, int) {
	began, before := time.Now(), v.Requests(listing)
	harness.Must(v.t, bus.Stop(ctx))
	return time.Since(began).Truncate(100 * time.Millisecond), v.Requests(listing) - before
}

func wantLogged(t *testing.T, log *harness.LogBuffer, parts ...string) {
	t.Helper()
	text := log.String()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("the log lacks %q: %s", part, text)
		}
	}
	if lines := strings.Count(text, "\n"); lines != min(1, len(parts)) {
		t.Errorf("the log has %d lines: %s", lines, text)
	}
}

func TestStopReportsRecreatedTopic(t *testing.T) {
	t.Parallel()
	for _, successor := range []string{"has no subscription", "is subscribed again"} {
		t.Run(successor, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T, v *virtual) {
				t.Helper()
				log := v.logged()
				bus := v.publisher("a", "b")
				v.ResetTopic("a.fifo")
				harness.PublishRange(t, bus, "a", 0, 3)
				if successor == "is subscribed again" {
					harness.Must(t, bus.Flush(t.Context()))
					v.deploy("late", "a")
				}
				v.stop(t.Context(), bus)
				wantLogged(t, log, "level=ERROR", "topic a.fifo was deleted and created again", "the 4 messages")
			})
		})
	}
}

func TestStopListsEachSentTopicOnce(t *testing.T) {
	t.Parallel()
	for topics, want := range map[int]time.Duration{3: 0, 50: 4 * time.Second} {
		inVirtualTime(t, func(t *testing.T, v *virtual) {
			t.Helper()
			log := v.logged()
			bus := v.publisher(numbered(topics)...)
			v.Limit(listing, 10)
			if took, listings := v.stop(t.Context(), bus); took != want || listings != topics {
				t.Errorf("%d topics took %s and %d listings", topics, took, listings)
			}
			harness.Start(t, bus)
			if _, listings := v.stop(t.Context(), bus); listings > 0 {
				t.Errorf("%d listings, although nothing was sent", listings)
			}
			wantLogged(t, log)
		})
	}
}

func TestStopWarnsOfUncheckedTopics(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare        func(*virtual)
		deadline, most time.Duration
		listings       int
	}{
		"throttled":      {func(v *virtual) { v.Limit(listing, 0) }, time.Minute, 5 * time.Second, 10 + 4},
		"short deadline": {func(*virtual) {}, 500 * time.Millisecond, 500 * time.Millisecond, 10},
		"denied": {func(v *virtual) {
			v.Intercept(func(r *awssim.Request) *awssim.Response { return r.Refuse(http.StatusForbidden, "AuthorizationError") })
		}, time.Minute, 0, 10},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T, v *virtual) {
				t.Helper()
				log := v.logged()
				bus := v.publisher(numbered(12)...)
				c.prepare(v)
				ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
				defer cancel()
				if took, listings := v.stop(ctx, bus); took > c.most || listings > c.listings {
					t.Errorf("the stop took %s and %d listings", took, listings)
				}
				wantLogged(t, log, "level=WARN", "could not be checked", "t9.fifo (1 since 2000-01-01T00:00:00Z)")
			})
		})
	}
}

// With AllowLoss, messages go unchecked to a topic of the sender's own group while the first listing is throttled.
func TestFinishReportsTopicThatWasNeverListed(t *testing.T) {
	t.Parallel()
	for _, recreated := range []bool{false, true} {
		inVirtualTime(t, func(t *testing.T, v *virtual) {
			t.Helper()
			log := v.logged()
			v.cfg.AllowLoss = true
			tr := v.open()
			harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a"}}))
			v.Limit(listing, 0)
			var want []string
			if recreated {
				v.ResetTopic("a.fifo")
				want = []string{"level=ERROR", "topic a.fifo was deleted and created again", "the 1 messages"}
			}
			harness.Must(t, send(t, tr, "a", ""))
			v.Limit(listing, 30)
			tr.Finish(t.Context())
			wantLogged(t, log, want...)
		})
	}
}

// fx skips the remaining OnStop hooks, and fails, once the deadline has passed.
func TestStopEndsBeforeDeadlineWhileListingsAreSlow(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, v *virtual) {
		t.Helper()
		log, link := v.logged(), &silenceable{HTTPClient: v.cfg.AWS.HTTPClient}
		v.cfg.AWS.HTTPClient = link
		bus := v.publisher("a")
		link.silent.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if took, _ := v.stop(ctx, bus); took >= 3*time.Second {
			t.Errorf("the stop took %s, which is all of its time", took)
		}
		wantLogged(t, log, "level=WARN", "could not be checked", "a.fifo (1 since")
	})
}

// silenceable is a link that can stop answering.
type silenceable struct {
	aws.HTTPClient

	silent atomic.Bool
}

func (s *silenceable) Do(r *http.Request) (*http.Response, error) {
	if s.silent.Load() {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return s.HTTPClient.Do(r)
}
