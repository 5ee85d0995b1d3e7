package browser

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/proto"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// incidentRows spreads 45,000 rows over 5.5 hours: 12,000 failures of four causes, then successes, then 12,000 waiting mails.
const incidentRows = `INSERT INTO cap_received (id, version, name, group_name, subscriber, message_id, status, last_error, added_at, updated_at, due_at, expires_at, headers, body)
SELECT gen_random_uuid(), 'v1', 'order.placed', 'g', CASE WHEN waits THEN 'mail' ELSE 'charge' END, convert_to('m' || i, 'UTF8'),
  CASE WHEN waits THEN 0 WHEN i <= 12000 THEN 3 ELSE 2 END,
  CASE WHEN i <= 2600 THEN 'no such customer ' || CASE WHEN i % 10 = 0 THEN 'cus_aDtvligKiIPHWx' ELSE 'cus_N' || i END
    WHEN i <= 5500 THEN 'violates fk_OrderItems' WHEN i <= 8600 THEN 'violates fk_OrderPayments' WHEN i <= 12000 THEN 'timeout' ELSE '' END,
  added, added, CASE WHEN waits THEN added END, CASE WHEN NOT waits THEN now() + interval '1 day' END,
  convert_to('{"cap-key":"customer-' || i || '"}', 'UTF8'), convert_to('{"note":"parcel' || i || '"}', 'UTF8')
FROM (SELECT i, i > 33000 AS waits, now() - interval '330 minutes' * (1 - i / 45000.0) AS added FROM generate_series(1, 45000) AS i) AS r`

// incident is a service whose tables exceed what one request reads.
type incident struct {
	*tab

	store     *gormstore.Store
	charged   atomic.Int64
	holdScans atomic.Bool // keeps every scan from continuing
}

func startIncident(t *testing.T) *incident {
	t.Helper()
	in := &incident{store: harness.NewStore(t, "postgres")}
	harness.Must(t, in.store.Migrate(t.Context()))
	harness.Must(t, in.store.DB().WithContext(t.Context()).Exec(incidentRows).Error)
	harness.StartBus(t, in.store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
		harness.Subscribe("order.placed", func(context.Context, order) error {
			in.charged.Add(1)
			return nil
		}, subscribe.Name("charge")),
		harness.Subscribe("order.placed", func(context.Context, order) error {
			<-t.Context().Done()
			return nil
		}, subscribe.Name("mail"), subscribe.Concurrency(1), subscribe.Timeout(time.Hour))))

	rates := metadata.Rates{}
	now := time.Now()
	for minute := -55; minute < 15; minute++ { // the minutes ahead pass while the test runs
		w := metadata.Work{Arrived: 400, Succeeded: 400, Calls: 400, CallTime: 8 * time.Second}
		if minute > -20 {
			w = metadata.Work{Arrived: 200, Succeeded: 600, FailedAttempts: 30, Calls: 630, CallTime: 630 * 800 * time.Millisecond}
		}
		rates.Add(now.Add(time.Duration(minute)*time.Minute), metadata.Workload{"g": {"mail": w}})
	}
	harness.Must(t, rates.Flush(t.Context(), in.store, "another instance", now.Add(16*time.Minute)))

	base, _ := serve(t, dashboard.Config{Storage: faultstore.Wrap(in.store, faultstore.Hooks{List: in.list})})
	in.tab = openBrowser(t, base)
	return in
}

func (in *incident) list(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if continues := p.After > 0 && p.Limit > 1; continues && in.holdScans.Load() {
		<-ctx.Done()
	}
	return in.store.List(ctx, f, p)
}

// awaitScan waits for a state of the page's scan.
func (b *tab) awaitScan(state string) {
	b.MustElement("main[data-scan=" + state + "]")
	b.renewTimeout()
}

func (b *tab) wantTexts(selector, want string) {
	b.t.Helper()
	if got := b.MustEval(`(s) => [...document.querySelectorAll(s)].map((e) => e.textContent).join()`, selector).Str(); got != want {
		b.t.Errorf("%s shows %q, want %q", selector, got, want)
	}
}

func TestAnIncidentOnLargeTables(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	b := startIncident(t)
	harness.Must(t, proto.EmulationSetTimezoneOverride{TimezoneID: "Asia/Shanghai"}.Call(b))

	// How bad is it?
	b.visit("")
	b.see("#counted", "Counted")
	b.see(".tiles .card", "Backlog12,000,")
	b.wantTexts(".tiles a strong", "0,12,000")
	b.MustSetViewport(375, 560, 1, false)
	if right := b.MustEval(`() => document.querySelector(".queues a.alarm").getBoundingClientRect().right`).Num(); right > 350 {
		t.Errorf("on a phone, the failures end at pixel %.0f", right)
	}
	b.inspect("incident-overview")

	// What fails, and since when?
	b.follow("nav a", "Failures")
	b.awaitScan("done")
	b.wantTexts("#causes .count", "3,400,3,100,2,900,2,600")
	b.wantTexts("#causes > :last-child :is(h2, .oldest), .unfinished", "no such customer *,oldest 5 h ago")
	b.see("#failed-count", "12,000")
	b.inspect("incident-failures")

	// Which handler has become slow, and how long will its backlog take?
	b.follow("nav a", "Subscriptions")
	b.see("[data-subscriber=mail]", "12,000drains in about 30 min")
	b.see("[data-subscriber=mail]", "800 ms")
	b.inspect("incident-subscriptions")

	// Stop the e-mails, but not the payments, and retry one cause.
	b.follow("[data-subscriber=mail] a", "Pause")
	b.inspect("incident-pause")
	b.MustElement("[name=reason]").MustInput("bounces")
	b.follow("main button", "Confirm")
	b.see("[data-subscriber=mail]", "paused on 1 of 1")
	b.follow("nav a", "Failures")
	b.follow("main a[href*=customer]", "Retry all")
	b.awaitScan("done")
	b.wantTexts("#count", "2,600")
	b.follow("main button", "Confirm")
	testwait.WhileProgressing(t, "the orders are charged", func() int { return int(b.charged.Load()) }, func() bool { return b.charged.Load() == 2600 })

	b.findOrder()
	b.readDistinctFailures()
}

func (in *incident) findOrder() {
	in.visit("search?q=parcel4711")
	in.see("#scan td", "m4711")
	in.inspect("incident-search")
	in.visit("search?q=nothing")
	in.see(".empty", "No messages match")

	in.holdScans.Store(true)
	in.visit("messages?key=customer-4711")
	in.see("#back-to", "GMT+8")
	in.inspect("incident-scanning")
	in.MustElement("[data-stop]").MustClick()
	in.awaitScan("stopped")
	in.wantTexts(".empty, #zone", "Asia/Shanghai")
	in.holdScans.Store(false)
	in.follow("a[rel=next]", "Older")
	in.see("#scan td", "m4711")
}

// readDistinctFailures gives each of the newest 6,500 failures its own cause.
func (in *incident) readDistinctFailures() {
	const distinct = `UPDATE cap_received SET last_error = 'code ' || seq WHERE last_error IN ('timeout', 'violates fk_OrderPayments')`
	harness.Must(in.t, in.store.DB().WithContext(in.t.Context()).Exec(distinct).Error)
	in.visit("failures")
	in.awaitScan("done")
	in.wantTexts("#causes > :first-child h2", "violates fk_OrderItems")
	const cardsAndSum = `() => { const counts = [...document.querySelectorAll(".count")]; return counts.length + " " + counts.reduce((sum, e) => sum + parseInt(e.textContent.replace(",", "")), 0) }`
	if got := in.MustEval(cardsAndSum).Str(); got != "1001 9400" {
		in.t.Errorf("the rows and their sum are %s, want 1001 and 9400", got)
	}
}
