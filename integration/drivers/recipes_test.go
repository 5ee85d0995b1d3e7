package drivers

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// recipe returns the first code block after a heading of docs/recipes.md.
func recipe(t *testing.T, heading string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/recipes.md")
	must(t, err)
	m := regexp.MustCompile("(?s)# " + heading + "\n.*?```\\w+\n(.*?)```").FindSubmatch(page)
	if m == nil {
		t.Fatalf("there is no code under %q", heading)
	}
	return string(m[1])
}

// recipeSite opens SQLite as docs/databases.md says.
func (d driver) recipeSite(t *testing.T) site {
	t.Helper()
	s := d.site(t)
	if d == mattn {
		s.db = d.pool(t, s.dsn+"&_txlock=immediate&_busy_timeout=10000")
		s.Store = d.store(t, s.db)
	}
	return s
}

func (s site) recipeBus(t *testing.T, subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	return captest.NewWith(t, func(o *cap.Options) { o.Storage, o.Timers, o.Concurrency = s.Store, true, 4 }, subs...)
}

func TestRecipesShowTheTestedCode(t *testing.T) {
	t.Parallel()
	code, err := os.ReadFile("recipecode_test.go")
	must(t, err)
	for _, heading := range []string{"Schedules made at run time", "Waiting for many messages"} {
		if !strings.Contains(string(code), recipe(t, heading)) {
			t.Errorf("the code under %q differs from recipecode_test.go", heading)
		}
	}
}

func TestRecipeForSchedulesAtRunTime(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		const day = 24 * time.Hour
		s := d.recipeSite(t)
		must(t, s.DB().AutoMigrate(&ReportRule{}))
		bus := s.recipeBus(t, subscribe.To("report.timer", gormstore.Handle(onReportTimer)),
			subscribe.To("report.due", func(context.Context, ReportDue) error { return nil }))
		for _, cron := range []string{"0 5 * * *", "0 9 * * *"} { // the second replaces the first
			rule := ReportRule{ID: "ann", Cron: cron, TimeZone: "UTC"}
			must(t, s.DB().Transaction(func(tx *gorm.DB) error {
				must(t, tx.Save(&rule).Error)
				return setReportTimer(t.Context(), bus, tx, rule, time.Now().Add(time.Hour))
			}))
		}
		captest.Advance(t, bus, 7*day)
		reports := captest.Published[ReportDue](t, bus, "report.due")
		if len(reports) < 3 { // Advance does not move time.Now, so each wait is a day longer than the last
			t.Fatalf("got the reports %v, want at least three", reports)
		}
		for i, r := range reports {
			if r.At.Hour() != 9 || r.At.Sub(reports[0].At) != time.Duration(i)*day {
				t.Fatalf("got the reports %v, want one each day at 09:00", reports)
			}
		}
		exec(t, s.db, "DELETE FROM report_rules")
		captest.Advance(t, bus, 30*day)
		captest.RequireHandled(t, bus)
		s.wantRows(t, "cap_published WHERE name = 'report.due'", len(reports))
		s.wantRows(t, "cap_published WHERE expires_at IS NULL", 0)
	}, pgxDriver, goMySQL, mattn)
}

// A rule that is saved while its timer becomes due gets a second timer for the same occurrence.
func TestRecipeReportsAnOccurrenceOnce(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.recipeSite(t)
		must(t, s.DB().AutoMigrate(&ReportRule{}))
		bus := s.recipeBus(t, subscribe.To("report.timer", gormstore.Handle(onReportTimer)),
			subscribe.To("report.due", func(context.Context, ReportDue) error { return nil }))
		due := time.Now().UTC().Add(-time.Hour)
		for range 2 {
			rule := ReportRule{ID: "ann", Cron: due.Format("4 15 * * *")}
			must(t, s.DB().Transaction(func(tx *gorm.DB) error {
				must(t, tx.Save(&rule).Error)
				return setReportTimer(t.Context(), bus, tx, rule, due.Add(-time.Minute))
			}))
			captest.Advance(t, bus, time.Minute)
		}
		s.wantRows(t, "cap_published WHERE name = 'report.due'", 1)
		captest.Advance(t, bus, 24*time.Hour)
		s.wantRows(t, "cap_published WHERE name = 'report.due'", 2)
	}, pgxDriver, goMySQL, mattn)
}

func TestRecipeForWaitingForManyMessages(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.recipeSite(t)
		exec(t, s.db, "CREATE TABLE exports (id varchar(9) PRIMARY KEY, remaining int)", "INSERT INTO exports VALUES ('whole', 10), ('short', 11)")
		var calls atomic.Int32
		bus := s.recipeBus(t, subscribe.To("export.done", func(context.Context, string) error { return nil }),
			subscribe.To("part.done", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, id string) error {
				err := onPartDone(ctx, tx, id)
				if err == nil && calls.Add(1)%4 == 0 {
					return storage.ErrConflict // a repeated handler must not count twice
				}
				return err
			})))
		for range 10 {
			must(t, bus.Publish(t.Context(), cap.NoTx, "part.done", "whole"))
			must(t, bus.Publish(t.Context(), cap.NoTx, "part.done", "short"))
		}
		captest.Advance(t, bus, time.Hour)
		captest.RequireHandled(t, bus)
		if got := captest.Published[string](t, bus, "export.done"); len(got) != 1 || got[0] != "whole" {
			t.Errorf("the finished exports are %q, want only whole", got)
		}
	}, pgxDriver, goMySQL, mattn)
}

func TestRecipeForPublishingFromSQL(t *testing.T) {
	t.Parallel()
	headings := map[driver]string{pgxDriver: "PostgreSQL", goMySQL: "MySQL and MariaDB", mattn: "SQLite"}
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		const count, key = 20, "订单-7"
		s, got := d.recipeSite(t), make(chan *cap.Message, 2*count)
		bus := s.recipeBus(t, subscribe.To("order.placed", func(_ context.Context, m *cap.Message) error {
			got <- m.Clone()
			return nil
		}, subscribe.Ordered()))
		body := func(i int) string { return fmt.Sprintf(`{"größe":%d}`, i) }
		for i := range count {
			if i%5 == 4 { // both ways to publish share the order of a key
				must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", map[string]int{"größe": i}, cap.WithKey(key)))
				continue
			}
			exec(t, s.db, strings.NewReplacer(`{"id":7}`, body(i), "order-7", key).Replace(recipe(t, headings[d])))
		}
		for i := range count {
			m := testwait.Receive(t, "a message", got)
			if string(m.Body) != body(i) || m.Headers[transport.HeaderKey] != key || m.Headers[transport.HeaderTopic] != "order.placed" {
				t.Fatalf("message %d is %s with the headers %v", i, m.Body, m.Headers)
			}
			_, err := time.Parse(time.RFC3339, m.Headers[transport.HeaderSentTime])
			must(t, err)
			id, err := storage.ParseID(m.Headers[transport.HeaderID])
			must(t, err)
			literal := fmt.Sprintf("x'%x'", id[:])
			if d == pgxDriver {
				literal = "'" + id.String() + "'"
			}
			s.wantRows(t, "cap_published WHERE id = "+literal, 1)
		}
		exec(t, s.db, strings.ReplaceAll(recipe(t, headings[d]), "order-7", ""))
		s.wantRows(t, "cap_published WHERE ordering_key IS NULL", 1)
		testwait.Receive(t, "the message with an empty key", got)
		withoutNullIf := regexp.MustCompile(`NULLIF\((k|''), ''\)`).ReplaceAllString(strings.ReplaceAll(recipe(t, headings[d]), "order-7", ""), "$1")
		if strings.Contains(withoutNullIf, "NULLIF") {
			t.Fatalf("the statement still has NULLIF: %s", withoutNullIf)
		}
		exec(t, s.db, withoutNullIf)
		testwait.Receive(t, "the message whose row has an empty key", got)
		captest.Drain(t, bus)
		s.wantRows(t, "cap_published WHERE ordering_key IS NULL", 2)
		s.wantRows(t, "cap_received", count+2)
	}, pgxDriver, goMySQL, mattn)
}
