package repositories

import (
	"context"
	"errors"
	"regexp"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

// loggedCaller counts the warnings whose attribute "caller" is a line of the file.
func (s *site) loggedCaller(file string, want int) {
	s.Helper()
	log := s.log.String()
	if got := regexp.MustCompile(`caller=[^=]*/`+file+`:\d+`).FindAllString(log, -1); len(got) != want {
		s.Errorf("want %d warnings with a caller in %s:\n%s", want, file, log)
	}
}

func TestPublishInATransactionWithoutTheContextIsLogged(t *testing.T) {
	t.Parallel()
	const warning = "begun without the context"
	eachPool(t, func(s *site, following, _ pool) {
		s.start()
		publish := func(ctx, begin context.Context, n int) error {
			tx, err := following.begin(begin)
			if err != nil {
				return err
			}
			return errors.Join(s.bus.Publish(ctx, tx.value(), "insert", n), tx.commit(ctx))
		}
		unrelated := s.Context()
		harness.Must(s.T, publish(unrelated, unrelated, 1))
		s.expect("outside a handler", "", 1)
		s.commits("with the context", func(ctx context.Context) error { return publish(ctx, ctx, 1) }, 1)
		s.handle("run", func(ctx context.Context) error { return publish(ctx, cap.ContextWithTx(ctx, cap.NoTx), 1) })
		s.expect("intended", "", 1)
		s.logged(warning, 0)

		for range 2 {
			s.handle("run", func(ctx context.Context) error {
				first := publish(ctx, unrelated, 1)
				second := publish(ctx, unrelated, 2)
				return errors.Join(first, second)
			})
			s.expect("two callers of one helper", "", 1, 2)
		}
		s.logged(warning, 2)
		s.logged("see=docs/frameworks.md", 2)
		s.loggedCaller("frameworks_test.go", 2)
	})
}

func TestAfterCommitInARequestNeedsJoinTx(t *testing.T) {
	t.Parallel()
	s := newSite(t, "sqlite")
	s.start()
	visible := -1
	save := func(ctx context.Context, n int) error {
		return s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return errors.Join(tx.Create(&item{n}).Error, cap.AfterCommit(ctx, func(ctx context.Context) {
				visible = harness.Int(t, s.gorm.WithContext(ctx), "SELECT count(*) FROM items WHERE n = ?", n)
			}))
		})
	}
	harness.Must(t, save(t.Context(), 1))
	if visible != 0 {
		t.Errorf("without JoinTx the function saw %d rows, but the manual says that it runs before the commit", visible)
	}
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return save(ctx, 2) }))
	if visible != 1 {
		t.Errorf("with JoinTx the function saw %d rows, want the committed one", visible)
	}
}
