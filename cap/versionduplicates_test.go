package cap_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/subscribe"
)

func successor() cap.Options { return cap.Options{Version: "v2", AlsoVersions: []string{"v1"}} }

func TestDuplicatesOfAnOldVersionAreDropped(t *testing.T) {
	t.Parallel()
	for _, hide := range []faultstore.Interfaces{0, faultstore.ReceivedFinder} {
		synctest.Test(t, func(t *testing.T) {
			j, added := newJournal(), newJournal()
			old := running(t, cap.Options{}, subscribe.To("t", j.handler))
			old.sendForeign(t, "1", `"a"`)
			old.sendForeign(t, "1", `"b"`) // it is kept as failed
			mustDo(t, old.Stop(t.Context()))
			old.queue = newQueue()

			opts, until := successor(), time.Now().Add(5*time.Second)
			opts.Storage = faultstore.Wrap(old.store, faultstore.Hooks{Hide: hide, Before: func(_ context.Context, c faultstore.Call) error {
				if (c.Method == "FindReceived" || c.Method == "List") && time.Now().Before(until) {
					return errors.New("unavailable")
				}
				return nil
			}})
			r := old.again(t, opts, subscribe.To("t", j.handler), subscribe.To("#", added.handler)).start(t)
			r.sendForeign(t, "1", `"a"`)
			elapse(time.Minute)
			r.sendForeign(t, "1", `"b"`)
			r.sendForeign(t, "1", `"c"`)
			j.is(t, "a", "c")
			added.is(t, "a")
		})
	}
}

func TestOldVersionDropsWhatItsSuccessorHasReceived(t *testing.T) {
	t.Parallel()
	for want, opts := range map[int]cap.Options{1: successor(), 2: {Version: "unrelated"}} {
		synctest.Test(t, func(t *testing.T) {
			j := newJournal()
			old := running(t, cap.Options{}, subscribe.To("t", j.handler))
			opts.Storage = old.store
			running(t, opts, subscribe.To("t", j.handler)).sendForeign(t, "1", `"a"`)
			elapse(10 * time.Second)
			old.sendForeign(t, "1", `"a"`)
			if got := j.all(); len(got) != want {
				t.Errorf("beside version %s, handled %q", opts.Version, got)
			}
		})
	}
}

func TestANewVersionWithForeignTopicsKnowsTheCopiedIDsOfTheOldOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, opts := newJournal(), successor()
		old := running(t, cap.Options{}, subscribe.To("t", j.handler))
		old.sendCopies(t, "t", "a")
		mustDo(t, old.Stop(t.Context()))
		old.queue, opts.ForeignTopics = newQueue(), []string{"t"}
		old.again(t, opts, subscribe.To("t", j.handler)).start(t).sendCopies(t, "t", "a", "b")
		j.is(t, "a", "b")
	})
}
