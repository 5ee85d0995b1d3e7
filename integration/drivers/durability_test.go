package drivers

import (
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMattnNeedsSynchronousFullOrAllowLoss(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		setting   string
		allowLoss bool
		refused   bool
	}{
		{"", false, true}, {"", true, false}, {"&_synchronous=FULL", false, false},
	} {
		file, _, _ := strings.Cut(mattn.database(t), "?")
		pool := mattn.pool(t, file+"?_txlock=immediate&_busy_timeout=10000&_journal_mode=WAL"+c.setting)
		s := gormstore.New(mattn.store(t, pool).DB(), gormstore.Config{AllowLoss: c.allowLoss})
		must(t, s.Migrate(t.Context()))
		err := s.Check(t.Context())
		if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "_synchronous=FULL") {
			t.Errorf("%+v: %v", c, err)
		}
		if lists := len(s.Risks()) > 0; lists != (c.setting == "") {
			t.Errorf("%+v: the risks are %q", c, s.Risks())
		}
		must(t, s.Close())
	}
}

func TestPublishWithoutStartIsRefusedOnALazyPool(t *testing.T) {
	t.Parallel()
	for setting, refused := range map[string]bool{"": true, "&_synchronous=FULL": false} {
		file, _, _ := strings.Cut(mattn.database(t), "?")
		migrated := mattn.store(t, mattn.pool(t, file+"?_txlock=immediate&_busy_timeout=10000&_journal_mode=WAL"+setting))
		must(t, migrated.Migrate(t.Context()))
		s := gormstore.New(migrated.DB(), gormstore.Config{}) // it has not seen the database
		bus, err := cap.New(cap.Options{Storage: s, Transport: memqueue.New(memqueue.Config{})})
		must(t, err)
		testwait.Eventually(t, "Publish follows the setting", func() bool { // the first call waits only briefly for it
			err := s.DB().Transaction(func(tx *gorm.DB) error { return bus.Publish(t.Context(), tx, "t", 1) })
			return !refused && err == nil || refused && err != nil && strings.Contains(err.Error(), "_synchronous=FULL")
		})
		must(t, s.Close())
	}
}
