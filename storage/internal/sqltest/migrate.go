package sqltest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// Migrations checks the migrations on an empty database. The query counts the
// objects in the database other than cap_migrations.
func Migrations(t *testing.T, s *gormstore.Store, objects string) {
	t.Helper()
	missingTables(t, s)
	byHand(t, s, objects)
	must(t, s.Migrate(t.Context()))
	downAndUp(t, s)
	laterRelease(t, s)
}

// missingTables expects ErrSchema, not ErrTxDone: the transaction may be on another database.
func missingTables(t *testing.T, s *gormstore.Store) {
	t.Helper()
	err := TryPublish(t.Context(), s, Outgoing(0))
	if !errors.Is(err, gormstore.ErrSchema) || errors.Is(err, storage.ErrTxDone) || !strings.Contains(err.Error(), "Migrate") ||
		!strings.Contains(err.Error(), "append: the outbox table does not exist") {
		t.Errorf("append without tables: %v, want ErrSchema and what makes them", err)
	}
}

// byHand applies and reverts the SQL that Migrations returns.
func byHand(t *testing.T, s *gormstore.Store, objects string) {
	t.Helper()
	list, err := s.Migrations()
	must(t, err)
	for range 2 {
		for _, m := range list {
			must(t, s.DB().Exec(m.Up).Error)
		}
		must(t, s.Check(t.Context()))
		must(t, s.Migrate(t.Context()))
		for i := range list {
			must(t, s.DB().Exec(list[len(list)-1-i].Down).Error)
		}
		if n := Count(t, s, objects); n != 0 {
			t.Errorf("%d objects are left", n)
		}
		if n := Count(t, s, "SELECT count(*) FROM cap_migrations"); n != 0 {
			t.Errorf("%d steps are recorded", n)
		}
	}
	if err := s.Check(t.Context()); err == nil || !errors.Is(err, gormstore.ErrSchema) || !strings.Contains(err.Error(), "migration 1, messages") {
		t.Errorf("check without tables: %v", err)
	}
}

// downAndUp expects rows to survive unless all migrations are reverted.
func downAndUp(t *testing.T, s *gormstore.Store) {
	t.Helper()
	Publish(t, s, Outgoing(0))
	must(t, s.MigrateDown(t.Context(), 1))
	if err := s.Check(t.Context()); !errors.Is(err, gormstore.ErrSchema) {
		t.Errorf("check without the last step: %v", err)
	}
	must(t, s.Migrate(t.Context()))
	must(t, s.Check(t.Context()))
	if n := Count(t, s, "SELECT count(*) FROM cap_published"); n != 1 {
		t.Errorf("%d rows are left", n)
	}
	must(t, s.MigrateDown(t.Context(), 0))
	must(t, s.Migrate(t.Context()))
	if n := Count(t, s, "SELECT count(*) FROM cap_published"); n != 0 {
		t.Errorf("%d rows are there", n)
	}
	for _, n := range []int{-1, 100} {
		if err := s.MigrateDown(t.Context(), n); err == nil {
			t.Errorf("down to %d is no error", n)
		}
	}
}

// laterRelease expects unknown migrations to be accepted only if they are compatible.
func laterRelease(t *testing.T, s *gormstore.Store) {
	t.Helper()
	must(t, s.DB().Exec("INSERT INTO cap_migrations SELECT 99, 'later', 1, max(applied_at) FROM cap_migrations").Error)
	must(t, s.Migrate(t.Context()))
	must(t, s.Check(t.Context()))
	if n := Count(t, s, "SELECT count(*) FROM cap_migrations"); n != len(Steps(t, s))+1 {
		t.Errorf("%d steps", n)
	}
	must(t, s.DB().Exec("INSERT INTO cap_migrations SELECT 100, 'much_later', 98, max(applied_at) FROM cap_migrations").Error)
	for _, err := range []error{s.Migrate(t.Context()), s.Check(t.Context())} {
		if !errors.Is(err, gormstore.ErrSchema) || !strings.Contains(err.Error(), "migration 100, much_later") {
			t.Error(err)
		}
	}
}

// BlockedMigration checks that publishers do not queue behind a migration that
// waits for a long transaction. The query counts the sessions that wait for a table.
func BlockedMigration(t *testing.T, s *gormstore.Store, waiters string) {
	t.Helper()
	must(t, s.MigrateDown(t.Context(), 2))
	long := s.DB().Begin()
	must(t, long.Error)
	w := Bind(t, s, long)
	must(t, w.Append(t.Context(), Outgoing(0)))
	applied := make(chan error, 1)
	go func() { applied <- s.Migrate(t.Context()) }()
	testwait.Eventually(t, "a session waits for a lock", func() bool {
		return Count(t, s, waiters) > 0
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // one that is held up waits for ever
	defer cancel()
	if err := TryPublish(ctx, s, Outgoing(0)); err != nil {
		t.Errorf("a publish while a step waits: %v", err)
	}
	must(t, long.Commit().Error)
	must(t, <-applied)
	must(t, s.Check(t.Context()))
}

// ConcurrentStarts checks that 20 instances can start at once on an empty database.
func ConcurrentStarts(t *testing.T, open func(i int) (*gormstore.Store, error)) {
	t.Helper()
	errs := make([]error, 20)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			s, err := open(i)
			errs[i] = err
			if err != nil {
				return
			}
			if err = s.Migrate(t.Context()); err == nil {
				_, err = s.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: Version, Lease: time.Minute})
			}
			errs[i] = errors.Join(err, s.Close())
		})
	}
	wg.Wait()
	must(t, errors.Join(errs...))
	s, err := open(0)
	must(t, err)
	for table, want := range map[string]int{"cap_instances": len(errs), "cap_migrations": len(Steps(t, s))} {
		if n := Count(t, s, "SELECT count(*) FROM "+table); n != want {
			t.Errorf("%s has %d rows, want %d", table, n, want)
		}
	}
	must(t, s.Close())
}
