package repositories

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/longjob"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

func TestLongJobReportsProgressAndBlocksNoMigration(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.AutoMigrate(&longjob.Import{}, &longjob.Line{}, &longjob.Progress{}))
		results := make(chan error, 3)
		importer := longjob.Importer{DB: s.gorm, Fetch: func(ctx context.Context, page int) (string, error) {
			select {
			case err := <-results:
				return fmt.Sprint("page ", page), err
			case <-ctx.Done():
				return "", ctx.Err()
			}
		}}
		s.start(harness.Subscribe(longjob.Topic, importer.Run))
		op, err := s.bus.Operator()
		harness.Must(s.T, err)
		await := func(id string, want longjob.Status) {
			testwait.Eventually(s.T, fmt.Sprintf("the status is %+v", want), func() bool {
				got, err := importer.Status(s.Context(), op, id)
				harness.Must(s.T, err)
				return got == want
			})
		}

		id, err := importer.Request(s.Context(), s.bus, 2)
		harness.Must(s.T, err)
		results <- nil
		await(id, longjob.Status{Fetched: 1, Pages: 2})
		limited, cancel := context.WithTimeout(s.Context(), testwait.Timeout)
		defer cancel()
		harness.Must(s.T, s.gorm.WithContext(limited).Exec("ALTER TABLE imports RENAME TO renamed").Error)
		harness.Must(s.T, s.gorm.WithContext(limited).Exec("ALTER TABLE renamed RENAME TO imports").Error)
		for _, result := range []error{errPlanned, nil, nil} {
			results <- result
		}
		await(id, longjob.Status{Fetched: 2, Pages: 2, Done: true})
		var texts []string
		harness.Must(s.T, s.gorm.Model(&longjob.Line{}).Pluck("text", &texts).Error)
		harness.SameElements(s.T, texts, []string{"page 0", "page 1"})

		id, err = importer.Request(s.Context(), s.bus, 1)
		harness.Must(s.T, err)
		results <- subscribe.Reject(errPlanned)
		await(id, longjob.Status{Pages: 1, Failed: true})
	}, harness.Kinds()...)
}

func TestErrorOfAnIdleTransactionNamesTheServersTimeout(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		limit, want := "SET SESSION wait_timeout = 1", "exceeds the server's wait_timeout"
		session, alive := "SELECT CONNECTION_ID()", "SELECT count(*) FROM information_schema.PROCESSLIST WHERE ID = ?"
		if s.is("postgres") {
			limit, want = "SET LOCAL idle_in_transaction_session_timeout = '1s'", "25P03"
			session, alive = "SELECT pg_backend_pid()", "SELECT count(*) FROM pg_stat_activity WHERE pid = ?"
		}
		idleUntilClosed := func(db *gorm.DB) error {
			var id int
			err := errors.Join(db.Raw(session).Scan(&id).Error, db.Exec(limit).Error)
			time.Sleep(time.Second) // also by the client's clock
			for found := 1; err == nil && found > 0; time.Sleep(20 * time.Millisecond) {
				err = s.store.DB().Raw(alive, id).Scan(&found).Error
			}
			return err
		}
		onlyIdle := func(ctx context.Context) error { return idleUntilClosed(s.gorm.WithContext(ctx)) }
		thenWrite := func(ctx context.Context) error {
			return errors.Join(onlyIdle(ctx), creating(1)(s.gorm.WithContext(ctx)))
		}
		handle := gormstore.Handle(func(_ context.Context, tx *gorm.DB, n int) error {
			return errors.Join(idleUntilClosed(tx), creating(n)(tx))
		})
		s.start(harness.Subscribe("once", func(ctx context.Context, _ int) error { return (*s.work.Load())(ctx) }, subscribe.FailedRetryCount(1)))
		for name, f := range map[string]work{"commit": onlyIdle, "write": thenWrite} {
			s.handle("once", f)
			s.refused("JoinTx's "+name, s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return f(ctx) }), want)
			s.expect("a handler's "+name, want)
		}
		s.handle("once", func(ctx context.Context) error { return handle(ctx, 1) })
		s.expect("Handle", want)
	}, "mariadb", "own mariadb", "postgres")
}

func TestErrorOfACancelledStatementDoesNotNameTheServersTimeout(t *testing.T) {
	t.Parallel()
	s := newSite(t, "mariadb")
	s.start()
	err := s.bus.JoinTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		db, _ := tx.(*gorm.DB)
		limited, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
		defer cancel()
		return db.WithContext(limited).Exec("INSERT INTO items SELECT SLEEP(3)").Error
	})
	if !errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "wait_timeout") {
		t.Errorf("got %v, want only the deadline", err)
	}
}
