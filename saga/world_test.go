package saga_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type (
	data       struct{ Results []string }
	definition = saga.Definition[data]
	step       = saga.Step[data]
)

func results(d data) []string { return d.Results }

// undoable returns a step whose topics are its name with the prefixes "do-" and "undo-".
func undoable(name string) step {
	return step{
		Name: name, Timeout: time.Minute, Compensate: saga.Send("undo-"+name, results),
		Action: saga.Call("do-"+name, results, func(d *data, r string) { d.Results = append(d.Results, r) }),
	}
}

func final(name string) step {
	s := undoable(name)
	s.Compensate = saga.Command[data]{}
	return s
}

func abc() definition {
	return definition{Name: "order", Steps: []step{undoable("a"), undoable("b"), undoable("c")}}
}

// world is a coordinator and a participating service, in virtual time.
type world struct {
	*testing.T

	def                definition
	queue              *memqueue.Queue
	states, markers    *memstore.Store
	coordinator, other *cap.Bus
	changes            []func(*cap.Options) // for both services
	behaviours         sync.Map             // by topic
}

func inWorld(t *testing.T, def definition, test func(w *world), changes ...func(*cap.Options)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, def: def, changes: changes, queue: memqueue.New(memqueue.Config{}), states: memstore.New(memstore.Config{}), markers: memstore.New(memstore.Config{})}
		var subs []subscribe.Subscription
		for _, s := range def.Steps {
			for _, prefix := range []string{"do-", "undo-", "confirm-"} {
				subs = append(subs, saga.ParticipantWithResult(prefix+s.Name, w.handle, subscribe.Concurrency(100)))
			}
		}
		w.other = captest.NewWith(t, w.options("other", w.markers), subs...)
		w.coordinator = captest.NewWith(t, w.options("coordinator", w.states), def.Coordinator())
		test(w)
	})
}

func (w *world) options(group string, store *memstore.Store) func(*cap.Options) {
	return func(o *cap.Options) {
		o.Storage, o.Transport, o.DefaultGroupName, o.Logger = store, w.queue, group, slog.New(slog.DiscardHandler)
		o.AllowUnroutable, o.FailedRetryCount, o.PollInterval, o.FallbackWindow = true, 5, 5*time.Second, time.Minute
		for _, change := range w.changes {
			change(o)
		}
	}
}

type effect struct{ ID, Topic string }

// handle publishes its effect, so that the effect is transactional.
func (w *world) handle(ctx context.Context, _ []string) (string, error) {
	message, _ := cap.InfoFromContext(ctx)
	command, _ := saga.InfoFromContext(ctx)
	topic := message.Message.Topic
	var err error
	if behave, ok := w.behaviours.Load(topic); ok {
		err = behave.(func(context.Context) error)(ctx)
	}
	return command.Step, errors.Join(err, cap.Publish(ctx, nil, "effect", effect{command.ID, topic}))
}

func (w *world) on(topic string, behave func(context.Context) error) {
	w.behaviours.Store(topic, behave)
}

// returns makes a handler return err after a delay.
func (w *world) returns(topic string, delay time.Duration, err error) {
	w.on(topic, func(context.Context) error {
		time.Sleep(delay)
		return err
	})
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) start(id string) bool {
	w.Helper()
	started, err := w.def.Start(w.Context(), w.coordinator, cap.NoTx, id, data{})
	w.must(err)
	return started
}

func (w *world) effects() map[string][]string {
	w.Helper()
	topics := map[string][]string{}
	for _, e := range captest.Published[effect](w.T, w.other, "effect") {
		topics[e.ID] = append(topics[e.ID], e.Topic)
	}
	return topics
}

// after checks the saga "1" and its committed effects after some time.
func (w *world) after(d time.Duration, status saga.Status, effects string) saga.State[data] {
	w.Helper()
	time.Sleep(d)
	state, err := w.def.Get(w.Context(), w.coordinator, "1")
	w.must(err)
	if got := w.effects()["1"]; state.Status != status || !slices.Equal(got, strings.Fields(effects)) {
		w.Fatalf("%s with effects %q, want %s with %q\n%+v", state.Status, got, status, effects, state)
	}
	return state
}

func (w *world) operator(bus *cap.Bus) *operator.Operator {
	w.Helper()
	op, err := bus.Operator()
	w.must(err)
	return op
}

// repeatMessages delivers every command and reply once more, past the inbox. It goes to the storage, because
// an operator refuses the commands that a participant must reject.
func (w *world) repeatMessages() {
	w.Helper()
	for _, bus := range []*cap.Bus{w.other, w.coordinator} {
		store := bus.Options().Storage
		finished := storage.Filter{Box: storage.Inbox, States: []storage.State{storage.StateSucceeded, storage.StateFailed}}
		l, err := store.List(w.Context(), finished, storage.Page{Limit: storage.MaxPage})
		w.must(err)
		for _, row := range l.Rows {
			finished.IDs = append(finished.IDs, row.ID)
		}
		if len(finished.IDs) > 0 {
			_, err = store.Change(w.Context(), storage.Requeue, finished)
			w.must(err)
			bus.Wake()
		}
	}
}
