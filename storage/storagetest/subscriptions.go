package storagetest

import (
	"maps"
	"time"

	"github.com/capbus/gocap/storage"
)

func inspectSubscriptions(e *env) {
	inspector, ok := storage.As[storage.SubscriptionInspector](e.store)
	if !ok {
		return
	}
	m, other := e.join(storage.Inbox), e.other()
	plain := e.deliveries(3, "a", "plain")
	keyed := e.delivery("a", "keyed")
	retried := e.delivery("a", "retried")
	plain[1].Topic = "another.topic"
	keyed.Key = "k"
	e.accept(m, append(plain, keyed, retried, e.delivery("b", "plain"))...)
	other.accept(other.join(storage.Inbox), other.delivery("a", "retried"))
	e.mustSettle(m, storage.Outcome{ID: plain[2].ID, Kind: storage.Fail, Attempt: 1, After: time.Hour})
	e.mustSettle(m, storage.Outcome{ID: retried.ID, Kind: storage.Retry, Attempt: 1, After: time.Hour})
	least := e.older()

	c, err := inspector.CountBySubscription(e.op(), storage.CountQuery{Box: storage.Inbox, Version: e.version, Most: storage.MaxCount})
	e.must(err, "count by subscription")
	counts := map[string]int{}
	for _, l := range c.Lines {
		counts[l.Group+" "+l.Subscriber+" "+l.State.String()] = l.Rows
	}
	if want := (map[string]int{"a plain scheduled": 2, "a plain failed": 1, "a keyed scheduled": 1, "a retried retrying": 1, "b plain scheduled": 1}); !maps.Equal(counts, want) {
		e.Errorf("counted %v, want %v", counts, want)
	}

	waiting, err := inspector.WaitingBySubscription(e.op(), e.version)
	e.must(err, "waiting by subscription")
	overdue := map[string]bool{}
	for _, w := range waiting {
		overdue[w.Group+" "+w.Subscriber] = w.Overdue >= least
		if w.Age < least {
			e.Errorf("got %+v, want an age of at least %v", w, least)
		}
	}
	if want := (map[string]bool{"a plain": true, "a keyed": true, "a retried": false, "b plain": true}); !maps.Equal(overdue, want) {
		e.Errorf("overdue are %v, want %v", overdue, want)
	}
}
