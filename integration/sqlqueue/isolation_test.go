package sqlqueue_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	mydriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// TestOtherIsolationLevels of the session: several processes send and receive at
// once, and each message comes to each group. Serializable takes more for a
// conflict than there is: what is refused so is repeated, deliveries too.
func TestOtherIsolationLevels(t *testing.T) {
	t.Parallel()
	onEach(t, testOtherIsolationLevels)
}

func testOtherIsolationLevels(t *testing.T, k kind) {
	t.Helper()
	for _, level := range []string{"repeatable read", "serializable"} {
		t.Run(level, func(t *testing.T) {
			t.Parallel()
			const senders, each = 3, 50
			dsn := k.newDatabase(t)
			if k.driver.Kind() == sqlqueue.PostgreSQL {
				dsn = with(t, dsn, "") + "&default_transaction_isolation=" + strings.ReplaceAll(level, " ", "%20")
			} else {
				dsn = changed(t, dsn, func(c *mydriver.Config) {
					c.Params = map[string]string{isolationVariable(t): "'" + strings.ReplaceAll(level, " ", "-") + "'"}
				})
			}
			var inboxes []*inbox
			for i := range 4 { // two instances of two groups
				tr := open(t, sqlqueue.Config{DSN: dsn})
				src := transport.Source{Group: fmt.Sprint("g", i/2), Topics: []string{"t"}, Window: 20}
				must(t, tr.Declare(t.Context(), src))
				inboxes = append(inboxes, receive(t, tr, src))
			}
			var all sync.WaitGroup
			for s := range senders {
				tr := open(t, sqlqueue.Config{DSN: dsn})
				all.Go(func() {
					for i := range each {
						for t.Context().Err() == nil {
							err := tr.Send(t.Context(), messages(fmt.Sprint(s, "-", i, "-"), "t", 1))[0]
							if err == nil {
								break
							}
							t.Errorf("concurrent sends conflict: %v", err)
						}
					}
				})
			}
			got, repeated := []map[string]bool{{}, {}}, 0
			for len(got[0]) < senders*each || len(got[1]) < senders*each {
				var d transport.Delivery
				group := 0
				select {
				case d = <-inboxes[0].got:
				case d = <-inboxes[1].got:
				case d = <-inboxes[2].got:
					group = 1
				case d = <-inboxes[3].got:
					group = 1
				case <-time.After(wait):
					t.Fatalf("%d and %d of %d messages, %d repeated", len(got[0]), len(got[1]), senders*each, repeated)
				}
				if got[group][d.Message().ID] {
					repeated++
				}
				got[group][d.Message().ID] = true
				_ = d.Ack() // where its receiver was lost, it comes again
			}
			all.Wait()
			if t.Logf("%d repeated", repeated); level == "repeatable read" && repeated > 0 {
				t.Errorf("%d deliveries were repeated, though nothing conflicts", repeated)
			}
		})
	}
}
