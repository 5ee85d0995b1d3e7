package dashboard_test

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestIncludingOvertakenMessagesIncludesOnlyThoseThatAreShown(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		named, later := s.overtake("named")
		for i := range 9 {
			s.publish(order{Error: "declined"}, cap.WithKey(strconv.Itoa(i)))
		}
		first := s.get("confirm?action=retry&group=billing", `id="count">9<`, "or may have: 1")
		_, notice, _ := strings.Cut(first, `id="overtaken"`)
		page := s.get(s.find(notice, "confirm?"), `id="count">10<`, "To be retried out of order: 1", named, later)
		for i := range 5 {
			s.publish(order{}, cap.WithKey(strconv.Itoa(i)))
		}
		s.fixed.Store(true)
		s.open(http.MethodPost, s.confirmation(page)+"&most=10&overtaken=yes", `id="count">5<`, "or may have: 5", "Retried out of order, as confirmed: 1", named)
		if left := s.failedIn("billing"); len(left) != 5 {
			s.Errorf("%d messages are still failed", len(left))
		}
		s.get("audit", "1 out of order")
	})
}

func TestManyOvertakenMessagesHaveAShortListAndPagesOfTheirOwn(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		var failed []string
		for range 175 {
			failed = append(failed, s.publish(order{Error: "declined"}, cap.WithKey("k")))
		}
		s.publish(order{}, cap.WithKey("k"))
		s.publish(order{Error: "declined"})
		page := s.get("confirm?action=retry&group=billing", "or may have: 175", "and 170 more")
		s.wantNone(page, failed[5])
		result := s.open(http.MethodPost, s.confirmation(page)+"&most=1", "or may have: 175", "and 170 more", "Include them")
		for _, from := range []string{page, result} {
			s.get(s.find(s.get(s.find(from, "overtaken?"), failed[:100]...), "overtaken?after"), failed[100:]...)
		}
		s.get("confirm?action=retry&group=billing&lang=zh", "同一键的后续消息已成功")
	})
}

func TestAChangeSaysWhatBecameOfTheCountedMessages(t *testing.T) {
	t.Parallel()
	var open atomic.Bool
	ship := func(_ context.Context, o order) error {
		if open.Load() && o.ID > 3 {
			return nil
		}
		return subscribe.RetryAfter(time.Minute, errors.New("no carrier"))
	}
	inSiteWith(t, []subscribe.Subscription{subscribe.To("order.placed", ship, subscribe.Group("shipping"))}, func(s *site) {
		for i := range int64(28) {
			s.publish(order{ID: i + 1})
		}
		page := s.get("confirm?action=give-up&state=retrying", `id="count">28<`)
		s.publish(order{})
		open.Store(true)
		time.Sleep(2 * time.Minute)
		s.wantNone(s.open(http.MethodPost, s.confirmation(page)+"&most=28", `id="count">3<`, "Succeeded meanwhile: 25"), "Skipped")
	})
}

func TestAChangeThatLosesItsDatabaseRecordsItsCountOnceThatReturns(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for range 600 {
			s.publish(order{Error: "declined"})
		}
		var changes atomic.Int64
		var cut atomic.Bool
		s.configure(dashboard.Config{Storage: faultstore.Wrap(s.store, faultstore.Hooks{
			Before: func(context.Context, faultstore.Call) error {
				if cut.Load() {
					return errors.New("connection refused")
				}
				return nil
			},
			Change: func(ctx context.Context, a storage.Action, f storage.Filter) ([]storage.ID, error) {
				cut.Store(changes.Add(1) == 1)
				return s.store.Change(ctx, a, f)
			},
		})})
		progress := s.do("ops", http.MethodPost, s.confirmation(s.get("confirm?action=delete&state=failed"))+"&most=600").Header().Get("Location")
		cut.Store(false)
		time.Sleep(6 * time.Second)
		s.wantText(s.get(progress, "interrupted"), "at least 500")
		s.get("audit", "at least 500")
	})
}

func TestTheOverviewCountsAllBlockedKeysAndShowsAHangingOne(t *testing.T) {
	t.Parallel()
	ship := func(_ context.Context, o order) error {
		if o.ID == 1 {
			time.Sleep(30 * time.Second)
			return nil
		}
		return subscribe.RetryAfter(time.Hour, errors.New("no carrier"))
	}
	sub := subscribe.To("order.placed", ship, subscribe.Group("shipping"), subscribe.Concurrency(4), subscribe.Timeout(time.Hour))
	inSiteWith(t, []subscribe.Subscription{sub}, func(s *site) {
		for i := range 30 {
			s.publish(order{}, cap.WithKey("order-"+strconv.Itoa(i/2)))
		}
		s.publish(order{ID: 1}, cap.WithKey("hanging"))
		s.publish(order{}, cap.WithKey("hanging"))
		time.Sleep(20 * time.Second)
		_, blocked, _ := strings.Cut(s.get("?exact=1"), `id="blocked"`)
		blocked, _, _ = strings.Cut(blocked, "</section>")
		s.wantText(blocked, "Blocked keys · 16", "11 are shown", "hanging shipping", "running")
	})
}

func TestAKeyLeadsToAllItsMessages(t *testing.T) {
	t.Parallel()
	handle := func(context.Context, order) error { return nil }
	subs := []subscribe.Subscription{subscribe.To("paid", handle, subscribe.Group("shop")), subscribe.To("shipped", handle, subscribe.Group("shop"))}
	for _, key := range []string{"short", strings.Repeat("x", 249), strings.Repeat("x", 255)} {
		t.Run(strconv.Itoa(len(key)), func(t *testing.T) {
			t.Parallel()
			inSiteWith(t, subs, func(s *site) {
				var ids []string
				for _, topic := range []string{"paid", "shipped", "paid", "shipped"} {
					ids = append(ids, cap.NewID())
					must(s.T, s.bus.Publish(s.Context(), cap.NoTx, topic, order{}, cap.WithKey(key), cap.WithID(ids[len(ids)-1])))
				}
				time.Sleep(10 * time.Second)
				_, rows, _ := strings.Cut(s.get("messages"), "<th>Key</th>")
				s.get(s.find(rows, "messages?"), ids...)
			})
		})
	}
}

func TestASearchSaysThatHiddenBodiesWereNotSearched(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{ID: 4711})
		s.configure(dashboard.Config{Bus: s.bus, HideBody: func(dashboard.User, *operator.Message) bool { return true }})
		for _, text := range []string{"4711", "4712"} {
			s.wantNone(s.get("search?q="+text, "hidden from you, and were not searched: 3"), "No messages match")
		}
	})
}

func TestNoActionIsOfferedThatWouldChangeNothing(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "declined"})
		s.wantNone(s.get("messages?group=billing&state=failed", "Retry all", "Erase all"), "Give up", "Run all now")
		s.wantNone(s.get("messages?group=mail", "Replay", "Erase all"), "Give up", "Run all now")
		_, err := s.op.Erase(s.Context(), operator.Received, s.failedIn("billing")[0].ID)
		must(s.T, err)
		s.wantNone(s.get("messages?group=billing&state=failed", "Delete all"), "Retry all", "Retry…", "Erase all", "Erase…")
		s.wantNone(s.get("failures", "erased this message"), "Retry all")
	})
}

func TestAnEditAnswersWhileItSearchesForLaterMessages(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "declined"}, cap.WithKey("alone"))
		var searches atomic.Int64
		s.configure(dashboard.Config{AllowEdit: true, Storage: faultstore.Wrap(s.store, faultstore.Hooks{
			List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
				if len(p.OrderingKeys) > 0 {
					searches.Add(1)
					time.Sleep(10 * time.Second)
				}
				return s.store.List(ctx, f, p)
			},
		})})
		post := func(target string, form url.Values) (page, location string) {
			start := time.Now()
			w := s.post(target, form)
			if took := time.Since(start); took > 2*time.Second {
				s.Fatalf("%s takes %v", target, took)
			}
			return w.Body.String(), w.Header().Get("Location")
		}
		m := s.failedIn("billing")[0]
		page, _ := post("edit?id="+m.ID, url.Values{"digest": {m.BodyDigest()}, "text": {"{}"}})
		for strings.Contains(page, "data-continue") {
			s.wantNone(page, ">Confirm<")
			_, form, _ := strings.Cut(page, "data-continue")
			page, _ = post(s.find(form, "edit?"), fields(form))
		}
		if searches.Load() != 1 {
			s.Errorf("the later messages were searched %d times", searches.Load())
		}
		_, form, _ := strings.Cut(page, `id="scan"`)
		_, progress := post(s.find(form, "apply?"), fields(form))
		s.get(progress, "running")
		time.Sleep(time.Minute)
		s.get(progress, "finished", `id="count">1<`)
		s.wantRuns(1, 1)
	})
}

func TestAChineseOverviewTranslatesTheHealthNotes(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "declined"})
		_, err := s.op.Pause(s.Context(), "mail", operator.PauseOptions{})
		must(s.T, err)
		time.Sleep(time.Minute)
		s.get("?exact=1", "messages have failed permanently", "`gocap resume` or the dashboard")
		s.wantNone(s.get("?exact=1&lang=zh", "已永久失败", "或控制台恢复"), "have failed permanently", "was paused by")
	})
}
