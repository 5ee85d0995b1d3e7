package tx

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/storage"
)

// While the only slot is taken, a call with an ended context shows by its error whether it would have waited.
func TestOnlyStatementsOfTheEnginesWaitForTheirLimit(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		store := harness.NewStore(t, kind)
		harness.Must(t, store.Migrate(t.Context()))
		m, err := store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
		harness.Must(t, err)
		limited := connlimit.New(1).Context(t.Context())
		ctx, cancel := context.WithCancel(limited)
		cancel()
		waits := func(_ any, err error) bool {
			return strings.Contains(fmt.Sprint(err), "wait for a database connection")
		}
		rec := &storage.Record{ID: ids.New(), Version: "v1", Group: "g", Subscriber: "s", Topic: "t", MessageID: "1"}
		query := storage.Query{Lanes: []storage.Lane{{Group: "g", Subscriber: "s", Limit: 1}}}
		harness.Must(t, connlimit.Do(limited, func() error {
			for name, waited := range map[string]bool{
				"Accept":   waits(m.Accept(ctx, rec)),
				"TakeOver": waits(m.TakeOver(ctx, query)),
				"Settle":   waits(m.Settle(ctx, storage.Outcome{ID: rec.ID, Kind: storage.Succeed})),
				"Check":    waits(nil, store.Check(ctx)),
			} {
				if waited != (kind != "sqlite") {
					t.Errorf("%s waits: %t", name, waited)
				}
			}
			if waits(store.Begin(ctx)) || waits(nil, m.Beat(ctx)) || waits(nil, m.Leave(ctx)) {
				t.Error("a transaction or a lease waits for the engines")
			}
			return nil
		}))
	})
}
