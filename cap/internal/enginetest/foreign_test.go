package enginetest

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// sendForeign sends a message to the topic "t" as another producer would, and waits for its handling.
func sendForeign(t *testing.T, r *testrig.Rig, id, body string, headers ...map[string]string) {
	t.Helper()
	m := &transport.Message{ID: id, Topic: "t", Headers: map[string]string{}, Body: []byte(body)}
	for _, h := range headers {
		maps.Copy(m.Headers, h)
	}
	testrig.MustDo(t, r.Queue.Send(t.Context(), []*transport.Message{m})[0])
	testrig.Elapse(time.Second)
}

// failuresOf returns the body and the error of each message that has failed permanently.
func failuresOf(r *testrig.Rig) (all []string) {
	for _, rec := range r.Store.Records(storage.Inbox) {
		if rec.State() == storage.StateFailed {
			all = append(all, fmt.Sprintf("%s: %s", rec.Body, rec.LastError))
		}
	}
	return all
}

func TestForeignMessageWithAReusedIDIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		for _, body := range []string{`"first"`, `"first"`, `"second"`, `"second"`} {
			sendForeign(t, r, "100", body)
		}
		testrig.WantOneWith(t, j.All(), "first")
		testrig.WantOneWith(t, failuresOf(r), `"second": message cannot be handled: another message has the same id`)

		for _, rec := range r.Store.Records(storage.Inbox) {
			_, err := r.Store.Change(t.Context(), storage.Requeue, storage.Filter{Box: storage.Inbox, IDs: []storage.ID{rec.ID}, States: []storage.State{storage.StateFailed}})
			testrig.MustDo(t, err)
		}
		testrig.Elapse(time.Minute)
		if got := j.All(); !slices.Equal(got, []string{"first", "second"}) {
			t.Errorf("after a retry, handled %q", got)
		}
	})
}

func TestReusedIDIsKeptInOneBatchAndAfterAFailedComparison(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, j, until := testrig.New(t, cap.Options{}), testrig.NewJournal(), time.Now().Add(5*time.Second)
		store := faultstore.Wrap(r.Store, faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			if time.Now().Before(until) {
				return storage.Listing{}, errors.New("unavailable")
			}
			return r.Store.List(ctx, f, p)
		}})
		r.Again(t, cap.Options{Storage: store}, subscribe.To("t", j.Handler, subscribe.Ordered())).Started(t)
		key := map[string]string{transport.HeaderKey: "k"}
		testrig.MustDo(t, errors.Join(r.Queue.Send(t.Context(), []*transport.Message{
			{ID: "100", Topic: "t", Headers: key, Body: []byte(`"first"`)}, {ID: "100", Topic: "t", Headers: key, Body: []byte(`"second"`)},
		})...))
		testrig.Elapse(time.Minute)
		testrig.WantOneWith(t, j.All(), "first")
		testrig.WantOneWith(t, failuresOf(r), `"second"`)
	})
}

func TestStopDuringAComparisonIsNoWarningAndKeepsTheMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.New(t, cap.Options{})
		j := testrig.NewJournal()
		comparing := make(chan struct{})
		store := faultstore.Wrap(r.Store, faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			if f.MessageID == "" {
				return r.Store.List(ctx, f, p)
			}
			close(comparing)
			<-ctx.Done()
			return storage.Listing{}, ctx.Err()
		}})
		var log testrig.LockedBuffer
		stopping := r.Again(t, cap.Options{Storage: store, Logger: log.Logger()}, subscribe.To("t", j.Handler)).Started(t)
		sendForeign(t, r, "100", `"first"`)
		sent := make(chan error, 1) // memqueue answers once the receiver has acknowledged the message
		go func() {
			sent <- errors.Join(r.Queue.Send(t.Context(), []*transport.Message{{ID: "100", Topic: "t", Body: []byte(`"second"`)}})...)
		}()
		<-comparing
		testrig.MustDo(t, stopping.Stop(t.Context()))
		if log.Has("background step failed") {
			t.Errorf("the stop was logged as a failure:\n%s", log.String())
		}
		if <-sent == nil {
			t.Error("the message was acknowledged without a comparison")
		}
	})
}

func TestReusedIDIsKeptWhenItWaitedForItsSubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		sendForeign(t, r, "100", `"first"`)
		testrig.MustDo(t, r.Stop(t.Context()))
		without := r.Again(t, cap.Options{}, subscribe.To("other", j.Handler)).Started(t)
		sendForeign(t, r, "100", `"second"`)
		testrig.MustDo(t, without.Stop(t.Context()))
		r.Again(t, cap.Options{}, subscribe.To("t", j.Handler)).Started(t)
		testrig.Elapse(time.Minute)
		testrig.WantOneWith(t, j.All(), "first")
		testrig.WantOneWith(t, failuresOf(r), `"second"`)
	})
}

func TestOwnMessageWithAKnownIDIsADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, sent := testrig.NewJournal(), map[string]string{transport.HeaderSentTime: "12/27/2026 00:41:23"}
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		sendForeign(t, r, "100", `"first"`, sent)
		sendForeign(t, r, "100", ` "first"`, sent)
		if r.Row(t, storage.Inbox).State() != storage.StateSucceeded {
			t.Error("the message has not succeeded")
		}
	})
}

func TestCloudEventIsIdentifiedBySourceAndID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		binary := func(source string) map[string]string {
			return map[string]string{"ce_specversion": "1.0", "ce_id": "1", "ce_source": source, "ce_type": "t"}
		}
		const structured = `{"specversion":"1.0","id":"1","source":"/a","type":"t","data":"a as structured"}`
		sendForeign(t, r, "100", `"a"`, binary("/a"))
		sendForeign(t, r, "100", `"b"`, binary("/b"))
		sendForeign(t, r, "101", `"a again"`, binary("/a"))
		sendForeign(t, r, "102", structured)
		sendForeign(t, r, "103", gzipped(t, structured), map[string]string{"content-type": "application/cloudevents+json"})
		if got := j.All(); !slices.Equal(got, []string{"a", "b"}) || len(r.Store.Records(storage.Inbox)) != 2 {
			t.Errorf("handled %q; failed: %q", got, failuresOf(r))
		}
	})
}

func TestCloudEventThatIsStoredUnderItsOtherIDIsADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var byDelivery atomic.Bool // as 0.2.0 identifies events
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{MapForeign: func(m *cap.Message) (transport.Identity, error) {
			if byDelivery.Load() {
				return transport.Identity{ID: m.ID}, nil
			}
			return transport.Identity{}, nil
		}}, subscribe.To("t", j.Handler))
		send := func(old bool, delivery, event, body string) {
			byDelivery.Store(old)
			sendForeign(t, r, delivery, body, map[string]string{"ce_specversion": "1.0", "ce_id": event, "ce_source": "/a", "ce_type": "t"})
		}
		send(true, "100", "1", `"a"`)
		send(false, "100", "1", `"a"`)
		send(false, "101", "2", `"b"`)
		send(true, "101", "2", `"b"`)
		send(false, "100", "3", `"a"`) // another event, with the same delivery id and body
		if got := j.All(); !slices.Equal(got, []string{"a", "b", "a"}) || len(r.Store.Records(storage.Inbox)) != 3 {
			t.Errorf("handled %q; failed: %q", got, failuresOf(r))
		}
	})
}

// Release 0.2.0 has stored no content type from AMQP, without which a compressed event is not recognized.
func TestCloudEventThatIsStoredWithoutItsContentTypeIsADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var body bytes.Buffer
		w := gzip.NewWriter(&body)
		_, _ = w.Write([]byte(`{"specversion":"1.0","id":"1","source":"/a","type":"t","data":"a"}`))
		_ = w.Close()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(context.Context, *cap.Message) error { return nil }))
		sendForeign(t, r, "100", body.String(), map[string]string{})
		sendForeign(t, r, "100", body.String(), map[string]string{"content-type": "application/cloudevents+json"})
		if n := len(r.Store.Records(storage.Inbox)); n != 1 {
			t.Errorf("the inbox has %d rows", n)
		}
	})
}

// Release 0.2.0 had no subscription for the event, and its redelivery comes before the row is matched.
func TestCloudEventThatIsStoredUnmatchedIsADuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{DefaultGroupName: "g"}, subscribe.To("t", j.Handler))
		synctest.Wait()
		headers := map[string]string{"ce_specversion": "1.0", "ce_id": "1", "ce_source": "/a", "ce_type": "t"}
		encoded, _ := json.Marshal(headers)
		old, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
		if err == nil {
			_, err = old.Accept(t.Context(), &storage.Record{ID: storage.ID{1}, Version: "v1", Group: "g", Topic: "t", MessageID: "100", Headers: encoded, Body: []byte(`"a"`)})
		}
		if err != nil {
			t.Fatal(err)
		}
		sendForeign(t, r, "100", `"a"`, headers)
		time.Sleep(10 * time.Minute)
		if got := j.All(); !slices.Equal(got, []string{"a"}) {
			t.Errorf("handled %q", got)
		}
	})
}

func TestMapForeign(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, failed := testrig.NewJournal(), testrig.NewJournal()
		handler := func(ctx context.Context, m *cap.Message) error {
			return j.Handler(ctx, fmt.Sprint(m.Topic, " ", m.ID, " ", m.Headers[transport.HeaderKey]))
		}
		r := testrig.Running(t, cap.Options{
			FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) { failed.Add(fmt.Sprint(info)) },
			MapForeign: func(m *cap.Message) (transport.Identity, error) {
				if m.Headers["kind"] == "panic" {
					panic("no kind")
				}
				return transport.Identity{ID: "erp-" + m.ID, Topic: m.Headers["kind"], Key: "k"}, nil
			},
		}, subscribe.To("t", handler), subscribe.To("placed", handler))
		sendForeign(t, r, "1", "", map[string]string{"kind": "placed"})
		sendForeign(t, r, "2", "")
		sendForeign(t, r, "3", "", map[string]string{"kind": "panic"})
		sendForeign(t, r, "4", "", map[string]string{"kind": "placed", transport.HeaderSentTime: "now"})
		if got := j.All(); !slices.Equal(got, []string{"placed erp-1 k", "t erp-2 k", "t 4 "}) {
			t.Errorf("handled %q", got)
		}
		testrig.WantOneWith(t, failed.All(), "Options.MapForeign: panic: no kind")
	})
}

func TestMapForeignWarnsWhenItsProducerMovesToABus(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before, after string // the header of a foreign message, and then of a bus's
		want          bool
	}{
		"mapped before":     {before: "placed", want: true},
		"named by a header": {after: "placed", want: true},
		"never mapped":      {before: "t", after: "t"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				r := testrig.Running(t, cap.Options{MapForeign: func(m *cap.Message) (transport.Identity, error) {
					return transport.Identity{Topic: m.Headers["kind"]}, nil
				}}, subscribe.To("t", j.Handler), subscribe.To("placed", j.Handler))
				sendForeign(t, r, "1", `"a"`, map[string]string{"kind": c.before})
				sendForeign(t, r, "2", `"b"`, map[string]string{"kind": c.after, transport.HeaderSentTime: "now"})
				if notes := r.Health(t.Context()).Notes; strings.Contains(fmt.Sprint(notes), "MapForeign") != c.want {
					t.Errorf("the notes are %q", notes)
				}
			})
		})
	}
}
