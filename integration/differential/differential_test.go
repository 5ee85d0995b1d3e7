package differential

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// TestStoragesAreAlike: the engines are tested on memstore, so a database must do
// as it does. Both get the same calls, drawn by chance; after each, the answers
// are compared, and all rows.
func TestStoragesAreAlike(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	steps := int64(50)
	seed := int64(1799502048258461058) // it lists rows with and without a key that one call has inserted
	if testenv.IsFull() {
		steps = testenv.Sized(150, steps)
		seed = time.Now().UnixNano()
	}
	seed = harness.EnvInt(t, "GOCAP_ALIKE_SEED", seed)
	steps = harness.EnvInt(t, "GOCAP_ALIKE_STEPS", steps)
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		harness.Must(t, store.Migrate(t.Context()))
		var all sync.WaitGroup
		for i := range int64(4) { // they wait for the deaths of their members
			all.Go(func() { alike(t, store, seed+i, int(steps)) })
		}
		all.Wait()
	})
}

// errSlow is a member that died before its time: this process was held up.
var errSlow = errors.New("a lease has run out too soon")

func alike(t *testing.T, store storage.Storage, seed int64, steps int) {
	t.Helper()
	for lease := 400 * time.Millisecond; ; lease *= 2 {
		w := &twins{
			ctx: t.Context(), rng: rand.New(rand.NewPCG(uint64(seed), 0)), //nolint:gosec // the same each time, and any bits do
			mem: memstore.New(memstore.Config{}), lease: lease, names: map[int64]string{0: "-"}, ids: map[storage.ID]int{},
		}
		run := strconv.FormatInt(seed, 36) + strconv.FormatInt(lease.Milliseconds(), 36)
		w.stores = [2]storage.Storage{w.mem, store}
		w.versions = [2]string{"a" + run, "b" + run}
		err := w.run(steps)
		if errors.Is(err, errSlow) {
			t.Logf("%v, once more", err)
			continue
		}
		if err != nil {
			t.Errorf("GOCAP_ALIKE_SEED=%d GOCAP_ALIKE_STEPS=%d: %v\n%s", seed, steps, err, strings.Join(w.log, "\n"))
		}
		return
	}
}

// twins are a storage in memory and one on a database.
type twins struct {
	ctx      context.Context //nolint:containedctx // that of the test
	rng      *rand.Rand
	mem      *memstore.Store
	stores   [2]storage.Storage
	versions [2]string
	lease    time.Duration // of members that are to die
	members  []*twin
	names    map[int64]string
	ids      map[storage.ID]int
	log      []string
	err      error
}

// twin is a member of each.
type twin struct {
	on      [2]storage.Member
	box     storage.Box
	version string
	gone    bool
}

// gap between two steps: what was due, or has expired, in a moment is so in the
// next step, in databases whose clock ticks in milliseconds, too.
const gap = 4 * time.Millisecond

func (w *twins) run(steps int) error {
	for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
		w.join(box, w.versions[0], time.Hour)
		w.join(box, w.versions[0], time.Hour)
		w.join(box, w.versions[1], time.Hour)
	}
	var deck []func()
	for _, s := range w.steps() {
		for range s.often {
			deck = append(deck, s.do)
		}
	}
	for range steps {
		time.Sleep(gap)
		deck[w.rng.IntN(len(deck))]()
		for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
			w.both("", func(i int) string { return w.table(i, box) })
		}
		if w.err != nil {
			return w.err
		}
	}
	return nil
}

// both makes a call of each storage and compares the answers.
func (w *twins) both(what string, call func(i int) string) string {
	if w.err != nil {
		return ""
	}
	want, got := call(0), call(1)
	if what != "" {
		w.log = append(w.log, what+": "+want)
	}
	if want != got {
		w.err = fmt.Errorf("%s\nmemstore: %s\ndatabase: %s", w.log[len(w.log)-1], want, got)
	}
	return want
}

// table is all rows of a box, as an operator sees them.
func (w *twins) table(i int, box storage.Box) string {
	var sb strings.Builder
	for _, version := range w.versions {
		l, err := w.stores[i].List(w.ctx, storage.Filter{Box: box, Version: version}, storage.Page{Limit: storage.MaxPage})
		if err != nil {
			return err.Error()
		}
		slices.SortFunc(l.Rows, func(a, b *storage.Row) int { return w.ids[a.ID] - w.ids[b.ID] })
		for _, r := range l.Rows {
			expires := ""
			if !r.ExpiresAt.IsZero() {
				expires = " expires " + when(r.ExpiresAt.Sub(r.AddedAt))
			}
			due := "never"
			if !r.Position.DueAt.IsZero() {
				due = when(r.DueIn)
			}
			fmt.Fprintf(&sb, "\n%s %s/%s/%s/%q live %t due %s%s", w.row(r.Record), r.Group, r.Subscriber, r.Topic, r.Key, r.OwnerLiving, due, expires)
		}
	}
	return sb.String()
}

// row is what a record says, without what differs between storages.
func (w *twins) row(r *storage.Record) string {
	final := ""
	if r.Final {
		final = " final"
	}
	return fmt.Sprintf("%d:%s%s of %s, %d/%d %q", w.ids[r.ID], r.Status, final, w.names[r.Owner], r.Retries, r.Takeovers, r.LastError)
}

func (w *twins) rows(recs []*storage.Record, err error) string {
	if err != nil {
		return failure(err)
	}
	list := make([]string, len(recs))
	for i, r := range recs {
		list[i] = w.row(r)
	}
	return strings.Join(list, "; ")
}

// failure is the kind of an error.
func failure(err error) string {
	for _, known := range []error{storage.ErrLost, storage.ErrDuplicate, storage.ErrTxDone} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return err.Error()
}

// when is a wait, as far as it is the same in both. The steps use an hour, or a few milliseconds,
// to which a slow machine can add minutes.
func when(d time.Duration) string {
	switch {
	case d > time.Hour/2:
		return "later"
	case d < -time.Hour/2:
		return "long ago"
	}
	return "now"
}
