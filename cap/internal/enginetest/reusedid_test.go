package enginetest

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func sendFromCAP(t *testing.T, r *testrig.Rig, body string) {
	t.Helper()
	const id = "1947201882345672705"
	sendForeign(t, r, id, body, map[string]string{transport.HeaderID: id, transport.HeaderSentTime: "03/04/2026 10:20:30"})
}

func TestReusedIDOfCAPIsKeptAndItsResendIsDropped(t *testing.T) {
	t.Parallel()
	for _, keepIDs := range []time.Duration{0, 48 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			j := testrig.NewJournal()
			r := testrig.Running(t, cap.Options{KeepOnlyIDsFor: keepIDs}, subscribe.To("t", addRaw(j)))
			sendFromCAP(t, r, `{"Id":9007199254740992,"City":"杭"}`)
			sendFromCAP(t, r, `{ "City": "\u676D", "Id": 9007199254740992 }`)
			sendFromCAP(t, r, `{"Id":9007199254740993,"City":"杭"}`)
			sendFromCAP(t, r, `{"Id":9007199254740993,"City":"\u676D"}`)
			testrig.WantOneWith(t, j.All(), "992")
			testrig.WantOneWith(t, failuresOf(r), "993")
			testrig.WantOneWith(t, failuresOf(r), "CAP_WORKERID")
		})
	}
}

func addRaw(j *testrig.Journal) func(context.Context, json.RawMessage) error {
	return func(ctx context.Context, body json.RawMessage) error { return j.Handler(ctx, string(body)) }
}

// Release 0.7.0 has kept only the ids of CAP's messages, as it does for those of a bus.
func TestResendOfCAPIsADuplicateOfARowWithoutABody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{KeepOnlyIDsFor: 48 * time.Hour}, subscribe.To("t", j.Handler))
		sendForeign(t, r, "1947201882345672705", `"a"`, map[string]string{transport.HeaderSentTime: "2026-03-04T10:20:30Z"})
		sendFromCAP(t, r, `"a"`)
		if handled, failed := j.All(), failuresOf(r); len(handled) != 1 || len(failed) > 0 {
			t.Errorf("handled %q, and kept %q as failed", handled, failed)
		}
	})
}

func TestNumericIDOfABusStaysADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		sendForeign(t, r, "100", `"first"`, map[string]string{transport.HeaderID: "100", transport.HeaderSentTime: "2026-03-04T10:20:30.5Z"})
		sendForeign(t, r, "100", `"second"`, map[string]string{transport.HeaderID: "100", transport.HeaderSentTime: "2026-03-04T10:20:31.5Z"})
		if handled, failed := j.All(), failuresOf(r); !slices.Equal(handled, []string{"first"}) || len(failed) > 0 {
			t.Errorf("handled %q, and kept %q as failed", handled, failed)
		}
	})
}

func TestReusedJavaMessageWithOtherKeysIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		const id = "orders/7F01/0123456789abcdef"
		for _, keys := range []string{"a", "b", "", "a", "b", ""} {
			sendForeign(t, r, id, `"same"`, map[string]string{transport.HeaderID: id, "UNIQ_KEY": "7F01", "KEYS": keys})
		}
		if handled, failed := j.All(), failuresOf(r); len(handled) != 1 || len(failed) != 2 || !testrig.AnyHas(failed, "different KEYS") {
			t.Errorf("handled %q, and kept %q as failed; want one and two", handled, failed)
		}
	})
}

// The import has stored the body as CAP's handler saw it, under the default name of a subscription.
func TestRedeliveryOfAnImportedMessageThatHasMovedIsADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.New(t, cap.Options{}, subscribe.To("t", j.Handler, subscribe.Name("renamed")))
		member, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
		testrig.MustDo(t, err)
		_, err = member.Accept(t.Context(), &storage.Record{
			ID: ids.Derived("imported"), Version: "v1", Group: "test", Subscriber: "t", Topic: "t", MessageID: "1947201882345672705",
			Headers: []byte(`{"cap-msg-id":"1947201882345672705","cap-senttime":"03/04/2026 10:20:30"}`), Body: []byte(`"as stored"`),
		})
		testrig.MustDo(t, err)
		r.Started(t)
		testrig.Elapse(5 * time.Minute)
		sendFromCAP(t, r, `"with more fields"`)
		if handled, failed := j.All(), failuresOf(r); !slices.Equal(handled, []string{"as stored"}) || len(failed) > 0 {
			t.Errorf("handled %q, and kept %q as failed", handled, failed)
		}
	})
}
