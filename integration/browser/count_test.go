package browser

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
)

// scatteredRows has 20,000 rows, of which 5,947 are retrying. They lie in no pattern that could be compressed.
const scatteredRows = `INSERT INTO cap_received (id, version, name, group_name, subscriber, message_id, status, last_error, added_at, updated_at, due_at, expires_at, headers, body)
SELECT gen_random_uuid(), 'v1', 'order.placed', 'g', 'charge', convert_to('m' || i, 'UTF8'), CASE WHEN retrying THEN 3 ELSE 2 END, 'timeout', now(), now(),
  CASE WHEN retrying THEN now() + interval '1 hour' END, CASE WHEN NOT retrying THEN now() + interval '1 day' END, '{}', '{}'
FROM (SELECT i, row_number() OVER (ORDER BY md5(i::text)) <= 5947 AS retrying FROM generate_series(1, 20000) AS i ORDER BY i) AS r`

func TestACountInSeveralRequestsIsConfirmedAsAWhole(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	store := harness.NewStore(t, "postgres")
	harness.Must(t, store.Migrate(t.Context()))
	exec := func(statement string) { harness.Must(t, store.DB().WithContext(t.Context()).Exec(statement).Error) }
	exec(scatteredRows)
	var slow, held atomic.Bool
	slow.Store(true)
	held.Store(true)
	var pages atomic.Int64
	list := func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
		if p.Oldest && slow.Load() {
			if pages.Add(1) > 1 && held.Load() {
				<-ctx.Done()
			}
			time.Sleep(600 * time.Millisecond) // longer than one request counts
		}
		return store.List(ctx, f, p)
	}
	base, _ := serve(t, dashboard.Config{Storage: faultstore.Wrap(store, faultstore.Hooks{List: list})})
	b := openBrowser(t, base)

	b.visit("confirm?action=give-up&state=retrying")
	b.awaitScan("running")
	b.MustElement("[data-stop]").MustClick()
	b.awaitScan("stopped")
	b.see("main", "counted so far")
	b.inspect("count-stopped")
	held.Store(false)
	b.follow("main button", "Continue counting")
	b.awaitScan("done")
	b.wantTexts("#count", "5,947")
	slow.Store(false)

	exec(`UPDATE cap_received SET updated_at = now(), retries = retries + 1, status = 3, expires_at = NULL, due_at = now() + interval '1 hour' WHERE status = 3 OR seq % 100 = 0`)
	b.follow("main button", "Confirm")
	b.see("h1", "finished")
	b.wantTexts("#count", "5,947")
	b.wantNo("main", "Skipped")
}
