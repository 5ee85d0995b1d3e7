package dashboard_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// counted is get for a confirmation, which waits on while the count has no result.
func (s *site) counted(target string, parts ...string) string {
	s.Helper()
	return s.awaitSearch(s.get(target), parts...)
}

// countedOn is counted for the next part of a count, with further parameters.
func (s *site) countedOn(page, parameters string, parts ...string) string {
	s.Helper()
	_, form, _ := strings.Cut(page, "data-continue")
	return s.awaitSearch(s.post(s.find(form, "confirm?")+parameters, fields(form)).Body.String(), parts...)
}

func (s *site) awaitSearch(page string, parts ...string) string {
	s.Helper()
	for regexp.MustCompile(`name="search" value="\w`).MatchString(page) {
		page, _ = s.countOn(page)
	}
	s.wantParts(page, parts...)
	return page
}

// overtake stores a failed message, and a later one with its key that succeeds.
func (s *site) overtake(key string) (failed, later string) {
	s.Helper()
	failed = s.publish(order{Error: "declined"}, cap.WithKey(key))
	return failed, s.publish(order{}, cap.WithKey(key))
}

func TestARetryListsEachOvertakenMessageOnce(t *testing.T) {
	t.Parallel()
	for name, roundTrip := range map[string]time.Duration{"at once": 0, "in several requests": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inSite(t, func(s *site) {
				var ids []string
				for i := range 8 {
					failed, later := s.overtake("key-" + strconv.Itoa(i))
					ids = append(ids, failed, later)
					if i == 1 {
						s.publish(order{Error: "declined"}, cap.WithKey("alone"))
					}
				}
				s.fixed.Store(true)
				if roundTrip > 0 {
					s.configure(dashboard.Config{Storage: newColdStore(s.store, roundTrip)})
				}
				page := s.finishCount(s.get("confirm?action=retry&group=billing"))
				s.wantParts(page, append(ids[:10:10], `id="count">1<`, "or may have: 8", "a later message with its key has succeeded", "and 3 more")...)
				s.wantNone(page, "Skipped", ids[10])

				s.configure(dashboard.Config{Bus: s.bus})
				s.get(s.find(page, "overtaken?"), ids...)
				page = s.open(http.MethodPost, s.confirmation(page)+"&most=1", append(ids[:10:10], `id="count">1<`, "or may have: 8")...)
				s.wantNone(page, "Skipped")
				s.get(s.find(page, "overtaken?"), ids...)
			})
		})
	}
}

func TestAConfirmationAnswersWhileItSearchesForLaterMessages(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.overtake("key")
		var searches atomic.Int64
		s.configure(dashboard.Config{Storage: faultstore.Wrap(s.store, faultstore.Hooks{
			List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
				if len(p.OrderingKeys) > 0 {
					searches.Add(1)
					time.Sleep(10 * time.Second)
				}
				return s.store.List(ctx, f, p)
			},
		})})
		start := time.Now()
		page := s.get("confirm?action=retry")
		for unfinished := true; unfinished; {
			if took := time.Since(start); took > 2*time.Second {
				s.Fatalf("a request takes %v", took)
			}
			start = time.Now()
			page, unfinished = s.countOn(page)
		}
		s.wantParts(page, "or may have: 1")
		if searches.Load() != 1 {
			s.Errorf("the later messages were searched %d times", searches.Load())
		}
	})
}

// slowSearches makes the database distant, and each search for later messages take ten seconds.
func (s *site) slowSearches() (count *atomic.Int64) {
	count = new(atomic.Int64)
	s.configure(dashboard.Config{Storage: faultstore.Wrap(s.store, faultstore.Hooks{
		Before: func(context.Context, faultstore.Call) error {
			time.Sleep(20 * time.Millisecond)
			return nil
		},
		List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			if len(p.OrderingKeys) > 0 {
				count.Add(1)
				time.Sleep(10 * time.Second)
			}
			return s.store.List(ctx, f, p)
		},
	})})
	return count
}

func TestAConfirmationSearchesOnceOnASlowLink(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for i := range 600 {
			s.publish(order{Error: "declined"}, cap.WithKey(strconv.Itoa(i)))
		}
		searches := s.slowSearches()
		page := s.finishCount(s.get("confirm?action=retry"))
		s.wantParts(page, `id="count">600<`)
		if searches.Load() != 1 {
			s.Errorf("the later messages were searched %d times", searches.Load())
		}
	})
}

func TestTheRetryOfOneMessageAnswersWhileItSearches(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.overtake("overtaken")
		s.publish(order{Error: "declined"}, cap.WithKey("alone"))
		s.fixed.Store(true)
		s.slowSearches()
		retry := func(key string) (result string) {
			failed, err := s.op.List(s.Context(), operator.Filter{Box: operator.Received, Group: "billing", Key: key}, operator.Page{Oldest: true})
			must(s.T, err)
			r := httptest.NewRequestWithContext(s.Context(), http.MethodPost, "/admin/bus/apply?action=retry&id="+failed.Messages[0].ID, nil)
			r.SetBasicAuth("ops", "a long secret")
			w := httptest.NewRecorder()
			start := time.Now()
			s.dashboard.ServeHTTP(w, r)
			if took := time.Since(start); took > 2*time.Second {
				s.Fatalf("the answer takes %v", took)
			}
			s.get(w.Header().Get("Location"), "running")
			time.Sleep(time.Minute)
			return s.get(w.Header().Get("Location"))
		}
		s.wantParts(retry("alone"), "finished", `id="count">1<`)
		refused := retry("overtaken")
		s.wantParts(refused, `id="count">0<`, "or may have: 1")
		s.counted(s.find(refused, "confirm?"), `id="count">1<`, `name="overtaken"`)
	})
}

func TestTheOverviewShowsBlockedKeys(t *testing.T) {
	t.Parallel()
	ship := func(_ context.Context, o order) error {
		switch o.ID {
		case 1:
			return subscribe.Snooze(time.Hour)
		case 2:
			return subscribe.RetryAfter(time.Hour, errors.New("no carrier"))
		}
		return nil
	}
	inSiteWith(t, []subscribe.Subscription{subscribe.To("order.placed", ship, subscribe.Group("shipping"))}, func(s *site) {
		finished := s.publish(order{}, cap.WithKey("order-17"))
		time.Sleep(time.Minute)
		snoozed := s.publish(order{ID: 1}, cap.WithKey("order-17"))
		var last string
		for range 20 {
			last = s.publish(order{}, cap.WithKey("order-17"))
		}
		time.Sleep(10 * time.Minute)
		page := s.get("", "No problems found")
		s.wantText(page, "Blocked keys", "order-17 shipping", " 20 order.placed", "planned wait")
		_, blocked, _ := strings.Cut(page, `id="blocked"`)
		s.get(s.find(blocked, "message?"), snoozed)
		list := s.get(s.find(blocked, "messages?"), "<th>Key</th>", snoozed, last)
		if strings.Index(list, snoozed) > strings.Index(list, last) {
			s.Errorf("the messages of the key are not in order:\n%s", list)
		}
		s.wantNone(list, finished) // the search begins at the blocking message
		_, rows, _ := strings.Cut(list, "<th>Key</th>")
		s.get(s.find(s.get(s.find(rows, "messages?"), finished, snoozed), "messages?after"), last)
		s.get(s.find(list, "confirm?action=give-up"), `id="count">21<`)

		s.publish(order{ID: 2}, cap.WithKey("order-18"))
		s.publish(order{}, cap.WithKey("order-18"))
		s.wantText(s.get("", "Messages are being retried"), "order-18 shipping", "no carrier")
		time.Sleep(10 * time.Minute)
		s.get("", "Keys wait behind a message that keeps failing.")
	})
}

func TestCountsFromBeforeAChangeAreNotShown(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.failOnColdStore(time.Millisecond) // a count takes about a second
		s.get("?exact=1")
		const badge = `data-live> <span class="badge failed">`
		s.get("failures", badge+"5<")
		s.fixed.Store(true)
		_, err := s.op.RetryMatching(s.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{Most: 3})
		must(s.T, err)
		s.wantNone(s.get("failures"), badge+"5<")
		time.Sleep(5 * time.Second)
		s.get("failures", badge+"2<")
	})
}

func TestTheOverviewShowsWhatIsPaused(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		bus, _ := s.startScheduler("v2", cap.Schedule{Name: "nightly", Every: time.Hour})
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		time.Sleep(10 * time.Second)
		_, err := s.op.As("ann").PauseSchedule(s.Context(), operator.ScheduleID{Name: "nightly"}, "migration")
		must(s.T, err)
		s.get("", "Needs attention", "Schedule nightly was paused by ann.")

		pause := func(group string) {
			_, err := s.op.Pause(s.Context(), group, operator.PauseOptions{Force: true})
			must(s.T, err)
			time.Sleep(10 * time.Second)
		}
		pause("billing")
		s.publish(order{})
		s.get("", "Backlog<strong>1<")
		pause("measured")
		s.addReport("other", operator.Instance{Queues: []operator.QueueDepth{{Group: "measured", Backlog: new(7), MeasuredAt: time.Now()}}})
		s.get("", "Backlog<strong>8<", "for groups that do not receive: 7")
		pause("unmeasured")
		s.wantText(s.get(""), "Backlog 8&#43;", "measured paused 7 0 7", "unmeasured paused ? 0")
	})
}

func TestASagaPastItsPointOfNoReturnOffersNoAbort(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		target := s.putSaga(sagastate.Saga{ID: "a", Definition: "v1-a"}, sagastate.Call{Op: sagastate.Action})
		inTx := func(ctx context.Context, f func(context.Context, storage.Tx) error) error {
			tx, err := s.store.Begin(ctx)
			must(s.T, err)
			return errors.Join(f(ctx, tx), tx.Commit())
		}
		definition := sagastore.Definition{Identity: "v1-a", Abort: []sagastore.AbortRule{sagastore.AbortTooLate}}
		must(s.T, sagastore.Store{SagaStore: s.store}.Register(s.Context(), inTx, "checkout", definition))
		s.wantNone(s.get(target, "past its point of no return"), "apply?action=abort")
	})
}

func TestEachHealthNoteLinksToARemedy(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "the account was paused by its owner"})
		_, err := s.op.Pause(s.Context(), "mail", operator.PauseOptions{})
		must(s.T, err)
		time.Sleep(time.Minute)
		s.addReport("other", operator.Instance{
			Subscriptions: []operator.Subscription{{Group: "billing", Name: "s"}},
			Notes: []string{
				"the last 9 attempts of subscription s of group billing have all failed: the account was paused by its owner",
				"3 keys of group billing are held: their messages wait",
				"handlers wait for database connections: the pool allows 4",
				"a note of a later release",
			},
		})
		_, notes, _ := strings.Cut(s.get(""), "Health notes")
		notes, _, _ = strings.Cut(notes, "</details>")
		for text, want := range map[string]string{
			"have failed permanently":   `"failures"`,
			"group mail was paused":     `"subscriptions"`,
			"have all failed":           `"failures?group=billing&amp;state=retrying&amp;subscriber=s"`,
			"are held":                  `"messages?group=billing&amp;state=failed"`,
			"database connections":      `/docs/sizing.md#connections"`,
			"a note of a later release": `/docs/operating.md#health"`,
		} {
			if item := regexp.MustCompile(`(?s)` + text + `.*?</li>`).FindString(notes); !strings.Contains(item, want) {
				s.Errorf("the note with %q does not link to %s: %s", text, want, item)
			}
		}
	})
}
