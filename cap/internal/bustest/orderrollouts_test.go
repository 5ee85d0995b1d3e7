package bustest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestRandomRolloutsOfSharedOrdersKeepEachHandlersOrder(t *testing.T) {
	t.Parallel()
	forRandomRollouts(t, rolloutPlan{releases: 2})
}

// The storage is slow, so that instances start and stop while rows move.
func TestRandomRolloutsOfThreeReleasesKeepEachHandlersOrder(t *testing.T) {
	t.Parallel()
	forRandomRollouts(t, rolloutPlan{releases: 3, latency: 100 * time.Millisecond})
}

// An instance that loses the database is stopped without it, which is what a kill looks like to the others.
func TestRandomRolloutsWithKillsKeepEachHandlersOrder(t *testing.T) {
	t.Parallel()
	forRandomRollouts(t, rolloutPlan{releases: 3, latency: 20 * time.Millisecond, kills: true})
}

type rolloutPlan struct {
	releases int
	latency  time.Duration // of each call of the storage
	kills    bool
}

func forRandomRollouts(t *testing.T, plan rolloutPlan) {
	t.Helper()
	for seed := range testenv.Sized(12, 3) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				s.queue = memqueue.New(memqueue.Config{Linger: time.Hour})
				r := &rollouts{service: s, rolloutPlan: plan, random: rand.New(rand.NewPCG(uint64(seed), 0))} //nolint:gosec // the seed makes a run repeatable
				r.run(plan.releases)
			})
		})
	}
}

// rollouts starts and stops instances of several releases, and pauses their group, while messages of one key arrive.
type rollouts struct {
	*service
	rolloutPlan

	random  *rand.Rand
	apart   map[string]bool // the topics that some release has outside the shared order
	handled journal
	running []*instanceOfRelease
	paused  bool
}

type instanceOfRelease struct {
	*cap.Bus

	release int
	killed  *atomic.Bool
}

func (r *rollouts) run(count int) {
	topics := []string{"a", "b", "c"}
	r.apart = map[string]bool{}
	var releases [][]subscribe.Subscription
	for range count {
		releases = append(releases, r.newRelease(topics))
	}
	if hasOtherRole := r.random.IntN(2) == 0; hasOtherRole { // as the oldest receiver, it gets every message
		r.start(quiet, subscribe.To("web", new(journal).handle))
	}
	r.startOne(releases, 0)
	var texts []string
	for n := range 120 {
		texts = append(texts, fmt.Sprint(topics[r.random.IntN(len(topics))], " ", n))
	}
	sent := make(chan error, 1)
	go func() { sent <- r.send(texts) }()

	for range 6 * count {
		pass(time.Duration(r.random.IntN(15_000)) * time.Millisecond)
		switch n := r.random.IntN(5); {
		case n == 0:
			r.setPaused(!r.paused)
		case n <= 2 || len(r.running) == 1:
			r.startOne(releases, r.random.IntN(len(releases)))
		default:
			r.stopOne(r.random.IntN(len(r.running)))
		}
	}
	r.setPaused(false)
	r.must(<-sent)
	for i, in := range slices.Backward(slices.Clone(r.running)) {
		if in.release != r.running[0].release {
			r.stopOne(i)
		}
	}
	pass(5 * time.Minute)

	byOrder := func(a, b string) int { return strings.Compare(r.orderOf(a[:1]), r.orderOf(b[:1])) }
	got := r.handled.take()
	slices.SortStableFunc(got, byOrder)
	if r.kills { // these handlers have no transaction, so a call repeats if its success was not stored
		got = slices.Compact(got)
	}
	slices.SortStableFunc(texts, byOrder)
	if !slices.Equal(got, texts) {
		r.Errorf("got the calls %q, want %q", got, texts)
	}
}

// orderOf names the order that a topic keeps in all releases.
func (r *rollouts) orderOf(topic string) string {
	if r.apart[topic] {
		return topic
	}
	return "shared"
}

// newRelease gives each handler a shared order, or one of its own. The handlers are slower than the messages.
func (r *rollouts) newRelease(topics []string) (subs []subscribe.Subscription) {
	slow := func(ctx context.Context, text string) error {
		time.Sleep(2 * time.Second)
		return r.handled.handle(ctx, text)
	}
	shared := subscribe.OrderedWith("shared")
	choices := [][]subscribe.Option{{shared}, {shared}, {subscribe.Ordered()}, nil}
	for _, topic := range topics {
		n := r.random.IntN(len(choices))
		r.apart[topic] = r.apart[topic] || n >= 2
		subs = append(subs, subscribe.To(topic, slow, choices[n]...))
	}
	return subs
}

func quiet(o *cap.Options) { o.Logger = slog.New(slog.DiscardHandler) }

func (r *rollouts) startOne(releases [][]subscribe.Subscription, release int) {
	killed := new(atomic.Bool)
	slow := faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
		time.Sleep(r.latency)
		if killed.Load() {
			return errors.New("the process is dead")
		}
		return nil
	}}
	options := func(o *cap.Options) {
		quiet(o)
		o.Storage = faultstore.Wrap(r.store, slow)
	}
	r.running = append(r.running, &instanceOfRelease{r.start(options, releases[release]...), release, killed})
}

func (r *rollouts) stopOne(i int) {
	in := r.running[i]
	in.killed.Store(r.kills && r.random.IntN(2) == 0)
	if err := in.Stop(r.Context()); !in.killed.Load() {
		r.must(err)
	}
	r.running = slices.Delete(r.running, i, i+1)
}

func (r *rollouts) setPaused(paused bool) {
	var err error
	if paused {
		_, err = r.operator.Pause(r.Context(), "test", operator.PauseOptions{})
	} else {
		_, err = r.operator.Resume(r.Context(), "test")
	}
	r.must(err)
	r.paused = paused
}

// send sends one message a second, and gives up after half an hour.
func (r *rollouts) send(texts []string) error {
	ctx, cancel := context.WithTimeout(r.Context(), 30*time.Minute)
	defer cancel()
	for len(texts) > 0 {
		time.Sleep(time.Second)
		text := texts[0]
		m := &cap.Message{ID: text, Topic: text[:1], Body: fmt.Appendf(nil, "%q", text), Headers: map[string]string{transport.HeaderKey: "k"}}
		err := r.queue.Send(ctx, []*cap.Message{m})[0]
		if err == nil {
			texts = texts[1:]
		} else if ctx.Err() != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
	return nil
}
