package bustest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestRandomRolloutsOfSharedOrdersKeepEachHandlersOrder(t *testing.T) {
	t.Parallel()
	for seed := range testenv.Sized(12, 3) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				s.queue = memqueue.New(memqueue.Config{Linger: time.Hour})
				r := &rollouts{service: s, random: rand.New(rand.NewPCG(uint64(seed), 0))} //nolint:gosec // the seed makes a run repeatable
				r.run()
			})
		})
	}
}

// rollouts starts and stops instances of two releases, and pauses their group, while messages of one key arrive.
type rollouts struct {
	*service

	random  *rand.Rand
	handled journal
	running []*instanceOfRelease
	paused  bool
}

type instanceOfRelease struct {
	*cap.Bus

	release int
}

func (r *rollouts) run() {
	topics := []string{"a", "b", "c"}
	releases := [][]subscribe.Subscription{r.newRelease(topics), r.newRelease(topics)}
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

	for range 12 {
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
	r.must(<-sent) // one of the releases receives
	for i, in := range slices.Backward(slices.Clone(r.running)) {
		if in.release != r.running[0].release {
			r.stopOne(i)
		}
	}
	pass(5 * time.Minute)

	byTopic := func(a, b string) int { return strings.Compare(a[:1], b[:1]) }
	got := r.handled.take()
	slices.SortStableFunc(got, byTopic)
	slices.SortStableFunc(texts, byTopic)
	if !slices.Equal(got, texts) {
		r.Errorf("got the calls %q, want %q", got, texts)
	}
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
		subs = append(subs, subscribe.To(topic, slow, choices[r.random.IntN(len(choices))]...))
	}
	return subs
}

func quiet(o *cap.Options) { o.Logger = slog.New(slog.DiscardHandler) }

func (r *rollouts) startOne(releases [][]subscribe.Subscription, release int) {
	r.running = append(r.running, &instanceOfRelease{r.start(quiet, releases[release]...), release})
}

func (r *rollouts) stopOne(i int) {
	r.must(r.running[i].Stop(r.Context()))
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
