package storagetest

import (
	"slices"

	"github.com/capbus/gocap/storage"
)

func inspectSubscribers(e *env) {
	m := e.join(storage.Inbox)
	finished := e.delivery("g", "finished")
	e.accept(m, finished, e.delivery("g", ""), e.delivery("other", "elsewhere"))
	e.accept(m, e.deliveries(2, "g", "waiting")...)
	e.mustSettle(m, succeed(finished))

	got, err := e.store.Subscribers(e.op(), e.version, "g")
	e.must(err, "list subscribers")
	slices.Sort(got)
	if want := []string{"finished", "waiting"}; !slices.Equal(got, want) {
		e.Errorf("the subscribers are %q, want %q", got, want)
	}
}

func inspectInstances(e *env) {
	live := e.to(storage.Outbox, "rabbitmq", "exchange")
	live.Number = e.joinAs(live, nil).Number()
	e.join(storage.Inbox)
	e.leave(e.join(storage.Outbox))
	e.mortal(storage.Outbox)
	e.eventually("only the live instance of the outbox is listed", func() bool {
		got, err := e.store.Instances(e.op(), storage.Outbox, e.version)
		e.must(err, "list instances")
		return slices.Equal(got, []storage.Instance{live})
	})
}
