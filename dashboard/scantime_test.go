package dashboard_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// coldStore scans two rows per second. Under a time limit, it counts no failed row.
type coldStore struct {
	*memstore.Store

	roundTrip time.Duration
}

// newColdStore returns a pointer, so that a count in the background does not read roundTrip while a test changes it.
func newColdStore(store *memstore.Store, roundTrip time.Duration) *coldStore {
	return &coldStore{store, roundTrip}
}

func (s *coldStore) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if time.Sleep(s.roundTrip); len(f.IDs) == 0 {
		time.Sleep(time.Second)
		p.Limit = 2
	}
	return s.Store.List(ctx, f, p)
}

func (s *coldStore) Count(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	if q.TimeLimit > 0 {
		return storage.Counts{States: []storage.StateCount{{State: storage.StateRetrying, More: true}, {State: storage.StateFailed, More: true}}}, nil
	}
	return s.Store.Count(ctx, q)
}

func (s *coldStore) CountBySubscription(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	time.Sleep(time.Second)
	return s.Store.CountBySubscription(ctx, q)
}

func (s *site) failOnColdStore(roundTrip time.Duration) {
	s.Helper()
	s.publish(order{Error: "expired"})
	for range 4 {
		s.publish(order{Error: "declined"})
	}
	s.configure(dashboard.Config{Storage: newColdStore(s.store, roundTrip)})
}

func TestPagesThatRunOutOfTimeLeadToTheRest(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.failOnColdStore(time.Millisecond)
		overview := s.get("", "Needs attention", "some may be permanent", "Counting stopped early", "failures?box=received&amp;group=billing")
		s.get(s.find(overview, "./?exact"), "Permanently failed messages: 5.")

		first := s.get("failures", `class="count alarm">2+<`, "Examine more")
		more := s.get(s.find(first, "failures?exact"), `class="count alarm">4+<`, "lower bounds")
		s.get(s.find(more, "messages?box=received"), "declined")
		s.get(s.find(more, "confirm?"), "Continue counting")
		if older := s.get(s.find(more, "failures?after_received"), "expired"); strings.Contains(older, "declined") {
			s.Errorf("the older failures repeat newer ones:\n%s", older)
		}
	})
}

func TestOlderFailuresPageIsLabelledAndRetriesTheWholeCause(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.failOnColdStore(time.Millisecond)
		second := s.get(s.find(s.get("failures"), "failures?after_received"), `class="count alarm">2+<`, "older failures only", ">Newest<")
		if tab := s.find(second, "failures?state=retrying"); tab != "failures?state=retrying" {
			s.Errorf("the other tab starts at %s", tab)
		}
		s.get(s.find(second, "messages?after="), "declined", ">Newest<")
		s.counted(s.find(second, "confirm?")+"&exact=1", `id="count">4<`)
		s.get("failures?after_published=1", "No older messages match") // the inbox has ended and does not start again
	})
}

func TestConfirmationCountsOnAndChangesNoMoreThanItShows(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.failOnColdStore(time.Millisecond)
		first := s.counted("confirm?action=retry&cause=declined", `id="count">1<`, "counted so far", `name="most" value="1"`)
		second := s.countedOn(first, "", `id="count">3<`, `name="most" value="3"`)
		s.countedOn(second, "&follow=start", `id="count">4<`, "will be changed", `"apply?action=retry&amp;cause=declined"`)
		s.fixed.Store(true)
		s.open(http.MethodPost, s.confirmation(second)+"&most=3")
		s.wantRuns(3, 5)
		for _, bad := range []string{"through=x", "counted=-1", "skipped=many"} {
			s.wantStatus(s.do("ops", "GET", "confirm?action=retry&"+bad), http.StatusBadRequest, bad)
		}
	})
}

func TestSearchWithoutAMatchSoFarContinuesWhereItStopped(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		old := s.publish(order{Error: "order 123456 has expired"})
		for range 2 {
			s.publish(order{Error: "declined"})
		}
		const search = "search?q=order+*+has+expired" // as the failures page shows it
		s.get(search, old)
		s.configure(dashboard.Config{Storage: newColdStore(s.store, time.Millisecond)})
		s.get(s.find(s.get(search, "No match among the newest", "Searched back to", "data-continue"), "search?after="), old)
		s.get(search+"&before=1999-01-01", "No messages match")
		s.wantStatus(s.do("ops", "GET", search+"&from=yesterday"), http.StatusBadRequest, "an invalid time")
	})
}

// endlessErrorSearch never finds an error text, and always has older rows.
type endlessErrorSearch struct{ *memstore.Store }

func (s endlessErrorSearch) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if f.ErrorText != "" {
		return storage.Listing{Next: 1}, nil
	}
	return s.Store.List(ctx, f, p)
}

func TestSearchShowsMatchesBeforeUnfinishedScans(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		id := s.publish(order{Error: "order 123456 has expired"})
		s.configure(dashboard.Config{Storage: endlessErrorSearch{s.store}})
		const unfinished = "Only the newest messages were searched"
		if above, _, _ := strings.Cut(s.get("search?q=order+*+has+expired", unfinished), unfinished); !strings.Contains(above, id) {
			s.Errorf("the match is not shown first:\n%s", above)
		}
	})
}

// timedStore refuses scans without a time limit.
type timedStore struct{ *memstore.Store }

var errNoTimeLimit = errors.New("the scan has no time limit")

func (s timedStore) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if lookup := len(f.IDs) > 0 || f.MessageID != "" || p.Limit == 1; !lookup && p.TimeLimit <= 0 {
		return storage.Listing{}, errNoTimeLimit
	}
	return s.Store.List(ctx, f, p)
}

func (s timedStore) Count(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	if q.TimeLimit <= 0 {
		return storage.Counts{}, errNoTimeLimit
	}
	return s.Store.Count(ctx, q)
}

func TestPagesScanWithATimeLimit(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "declined"})
		s.configure(dashboard.Config{Storage: timedStore{s.store}})
		for _, page := range []string{"", "subscriptions", "failures", "map", "messages", "search?q=declined", "confirm?action=retry"} {
			s.get(page)
		}
		s.wantStatus(s.do("ops", "GET", "failures?exact=1"), http.StatusServiceUnavailable, "a page without the limit")
	})
}

func TestDistantDatabaseHasNoTimeLimit(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.failOnColdStore(15 * time.Millisecond)
		s.get("", "Permanently failed messages: 5.")
		s.get("failures", `class="count alarm">4+<`)
	})
}

func TestDatabaseThatWasSlowAtFirstGetsTheTimeLimit(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "declined"})
		store := newColdStore(s.store, 15*time.Millisecond)
		s.configure(dashboard.Config{Storage: store})
		s.get("", "Permanently failed messages: 1.")
		store.roundTrip = time.Millisecond
		s.get("", "Counting stopped early")
	})
}

func TestAnswerTimeAdmitsAVeryDistantDatabase(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		id := s.publish(order{})
		distant := faultstore.Wrap(s.store, faultstore.Hooks{Before: func(ctx context.Context, _ faultstore.Call) error {
			select {
			case <-time.After(2 * time.Second):
			case <-ctx.Done():
			}
			return ctx.Err()
		}})
		s.configure(dashboard.Config{Storage: distant})
		s.wantStatus(s.do("ops", "GET", "messages"), http.StatusServiceUnavailable, "the default")
		s.configure(dashboard.Config{Storage: distant, AnswerTime: 3 * time.Second})
		s.get("messages", id)
	})
}
