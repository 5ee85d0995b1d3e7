package cap_test

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestAnUnstorableMessageBlocksNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r, f := newRig(t, cap.Options{}).withFaults(t, cap.Options{Concurrency: 1}, subscribe.To("t", j.handler))
		f.set(storage.ErrUnstorable, `Accept "bad"`)
		r.start(t)
		for _, body := range []string{"a", "bad", "b", "c"} {
			mustDo(t, r.queue.InjectTo("test.v1", &transport.Message{ID: body, Topic: "t", Body: []byte(strconv.Quote(body))}))
		}
		elapse(45 * time.Second)
		publishAll(t, r, "t", "d")
		elapse(time.Second)
		j.want(t, "a", "b", "c", "d")
		wantHealth(t, "while it is refused", r.Health(t.Context()), false, true, true, "message bad")
		f.clear()
		elapse(time.Minute)
		j.want(t, "a", "b", "c", "d", "bad")
		wantHealth(t, "afterwards", r.Health(t.Context()), true, true, true)
	})
}

func TestADamagedInboxRowFailsWithoutRunningItsHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("t", j.handler))
		r.addUnmatched(t, "not JSON", `"m"`)
		elapse(10 * time.Second)
		j.want(t)
		if rec := r.row(t, storage.Inbox); rec.State() != storage.StateFailed || !strings.Contains(rec.LastError, "stored headers") {
			t.Errorf("the row is %s: %s", rec.State(), rec.LastError)
		}
	})
}
