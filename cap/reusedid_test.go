package cap_test

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func (r *rig) sendFromCAP(t *testing.T, body string) {
	t.Helper()
	const id = "1947201882345672705"
	r.sendForeign(t, id, body, map[string]string{transport.HeaderID: id, transport.HeaderSentTime: "03/04/2026 10:20:30"})
}

func TestReusedIDOfCAPIsKeptAndItsResendIsDropped(t *testing.T) {
	t.Parallel()
	for _, keepIDs := range []time.Duration{0, 48 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			j := newJournal()
			r := running(t, cap.Options{KeepOnlyIDsFor: keepIDs}, subscribe.To("t", addRaw(j)))
			r.sendFromCAP(t, `{"Id":9007199254740992,"City":"杭"}`)
			r.sendFromCAP(t, `{ "City": "\u676D", "Id": 9007199254740992 }`)
			r.sendFromCAP(t, `{"Id":9007199254740993,"City":"杭"}`)
			r.sendFromCAP(t, `{"Id":9007199254740993,"City":"\u676D"}`)
			wantOneWith(t, j.all(), "992")
			wantOneWith(t, r.failures(), "993")
			wantOneWith(t, r.failures(), "CAP_WORKERID")
		})
	}
}

func addRaw(j *journal) func(context.Context, json.RawMessage) error {
	return func(ctx context.Context, body json.RawMessage) error { return j.handler(ctx, string(body)) }
}

// Release 0.7.0 has kept only the ids of CAP's messages, as it does for those of a bus.
func TestResendOfCAPIsADuplicateOfARowWithoutABody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{KeepOnlyIDsFor: 48 * time.Hour}, subscribe.To("t", j.handler))
		r.sendForeign(t, "1947201882345672705", `"a"`, map[string]string{transport.HeaderSentTime: "2026-03-04T10:20:30Z"})
		r.sendFromCAP(t, `"a"`)
		if handled, failed := j.all(), r.failures(); len(handled) != 1 || len(failed) > 0 {
			t.Errorf("handled %q, and kept %q as failed", handled, failed)
		}
	})
}

func TestNumericIDOfABusStaysADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("t", j.handler))
		for _, body := range []string{`"first"`, `"second"`} {
			r.sendForeign(t, "100", body, map[string]string{transport.HeaderID: "100", transport.HeaderSentTime: "2026-03-04T10:20:30.5Z"})
		}
		if handled, failed := j.all(), r.failures(); !slices.Equal(handled, []string{"first"}) || len(failed) > 0 {
			t.Errorf("handled %q, and kept %q as failed", handled, failed)
		}
	})
}

func TestReusedJavaMessageWithOtherKeysIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("t", j.handler))
		const id = "orders/7F01/0123456789abcdef"
		for _, keys := range []string{"a", "b", "", "a", "b", ""} {
			r.sendForeign(t, id, `"same"`, map[string]string{transport.HeaderID: id, "UNIQ_KEY": "7F01", "KEYS": keys})
		}
		if handled, failed := j.all(), r.failures(); len(handled) != 1 || len(failed) != 2 || !anyHas(failed, "different KEYS") {
			t.Errorf("handled %q, and kept %q as failed; want one and two", handled, failed)
		}
	})
}

// The import has stored the body as CAP's handler saw it, under the default name of a subscription.
func TestRedeliveryOfAnImportedMessageThatHasMovedIsADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := newRig(t, cap.Options{}, subscribe.To("t", j.handler, subscribe.Name("renamed")))
		member, err := r.store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
		mustDo(t, err)
		_, err = member.Accept(t.Context(), &storage.Record{
			ID: ids.Derived("imported"), Version: "v1", Group: "test", Subscriber: "t", Topic: "t", MessageID: "1947201882345672705",
			Headers: []byte(`{"cap-msg-id":"1947201882345672705","cap-senttime":"03/04/2026 10:20:30"}`), Body: []byte(`"as stored"`),
		})
		mustDo(t, err)
		r.start(t)
		elapse(5 * time.Minute)
		r.sendFromCAP(t, `"with more fields"`)
		if handled, failed := j.all(), r.failures(); !slices.Equal(handled, []string{"as stored"}) || len(failed) > 0 {
			t.Errorf("handled %q, and kept %q as failed", handled, failed)
		}
	})
}
