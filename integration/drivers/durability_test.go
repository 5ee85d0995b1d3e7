package drivers

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/storage/gormstore"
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
