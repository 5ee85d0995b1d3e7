package cap_test

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// FuzzPublish: what is published is in the row as it was given, or refused with
// nothing written; and it is refused just where it would not fit.
func FuzzPublish(f *testing.F) {
	f.Add("orders.created", "tenant", "blue", "key", "")
	f.Add("", "", "", "", "01234567-89ab-7cde-8f01-23456789abcd")
	f.Add("a.*", "cap-msg-id", "\x00", strings.Repeat("k", 256), "x")
	f.Add(strings.Repeat("é", 128), strings.Repeat("h", 256), "\xff", "\x00", "01234567-89AB-7CDE-8F01-23456789ABCD")
	f.Add("a", "cap-corr-id", "x", "k", "")
	f.Add("a", "h", strings.Repeat("v", 1<<16), "k", "")
	f.Fuzz(func(t *testing.T, topic, name, value, key, id string) {
		store := memstore.New(memstore.Config{})
		bus, err := cap.New(cap.Options{Storage: store, Registry: &subscribe.Registry{}, DefaultGroupName: "g"})
		if err != nil {
			t.Fatal(err)
		}
		opts := []cap.PublishOption{cap.WithHeader(name, value), cap.WithKey(key)}
		_, idErr := storage.ParseID(id)
		if id != "" {
			opts = append(opts, cap.WithID(id))
		}
		err = bus.Publish(t.Context(), cap.NoTx, topic, "body", opts...)
		good := transport.CheckTopic(topic) == nil && fits(name, 255) && utf8.ValidString(value) && !strings.Contains(value, "\x00") &&
			len(name)+len(value) <= headersFit && !ours(name) && fits(key, 255) && (id == "" || idErr == nil)
		if good != (err == nil) {
			t.Fatalf("topic %.40q, header %.40q: %.40q, key %.40q, id %.40q: %v", topic, name, value, key, id, err)
		}
		got := written(t, store)
		if err != nil {
			if len(got) > 0 || len(err.Error()) > 5000 {
				t.Fatalf("%d rows, %v", len(got), err)
			}
			return
		}
		if len(got) != 1 {
			t.Fatalf("%d rows", len(got))
		}
		h, err := wire.DecodeHeaders(got[0].Headers)
		if err != nil || h[name] != value || h[transport.HeaderTopic] != topic || h[transport.HeaderKey] != key || h[transport.HeaderID] != got[0].ID.String() {
			t.Fatalf("headers %q, %v", h, err)
		}
		if r := got[0]; r.Topic != topic || r.Key != key || string(r.Body) != `"body"` || id != "" && !strings.EqualFold(r.ID.String(), id) {
			t.Fatalf("row %+v", r)
		}
	})
}

// headersFit is Options.MaxHeaderBytes less what the framework's own take.
const headersFit = 64<<10 - 1200

func fits(s string, limit int) bool {
	return s != "" && len(s) <= limit && utf8.ValidString(s) && !strings.Contains(s, "\x00")
}

func ours(name string) bool {
	switch name {
	case "cap-msg-id", "cap-msg-name", "cap-key", "cap-callback-name", "cap-msg-type", "cap-senttime", "cap-msg-group":
		return true
	}
	return false
}

// written are the rows of the outbox, which have a key.
func written(t *testing.T, store *memstore.Store) []*storage.Record {
	t.Helper()
	m, err := store.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	heads, err := m.Heads(t.Context(), storage.HeadQuery{Limit: 10})
	if err != nil {
		t.Fatal(err)
	}
	var ids []storage.ID
	for _, h := range heads {
		ids = append(ids, h.ID)
	}
	recs, err := m.TakeOver(t.Context(), storage.Query{IDs: ids})
	if err != nil {
		t.Fatal(err)
	}
	return recs
}
