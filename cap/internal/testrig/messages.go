package testrig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
)

// Names returns n numbered names.
func Names(prefix string, n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf("%s-%03d", prefix, i)
	}
	return all
}

// Discard is a handler that does nothing.
func Discard[T any](context.Context, T) error { return nil }

// Invoice is a message that validates itself.
type Invoice struct {
	ID     string
	Amount int
}

// ErrNoAmount is the error of Invoice.Validate.
var ErrNoAmount = errors.New("no amount")

// Validate rejects an invoice without an amount.
func (i *Invoice) Validate() error {
	if i.Amount == 0 {
		return ErrNoAmount
	}
	return nil
}

// HeadersOf decodes the headers of a record.
func HeadersOf(t *testing.T, rec *storage.Record) map[string]string {
	t.Helper()
	h := map[string]string{}
	if err := json.Unmarshal(rec.Headers, &h); err != nil {
		t.Fatal(err)
	}
	return h
}

// PublishNumbers publishes 0 to n-1. With keys, the key of i is i%keys.
func PublishNumbers(t *testing.T, r *Rig, topic string, n, keys int) {
	t.Helper()
	msgs := make([]cap.Outgoing, n)
	for i := range msgs {
		msgs[i] = cap.Outgoing{Topic: topic, Msg: strconv.Itoa(i)}
		if keys > 0 {
			msgs[i].Opts = []cap.PublishOption{cap.WithKey(strconv.Itoa(i % keys))}
		}
	}
	MustDo(t, r.PublishMany(t.Context(), cap.NoTx, msgs...))
}

// AddEveryKindOfWork stores a plain, a keyed, a delayed and an unmatched message of topic t.
func AddEveryKindOfWork(t *testing.T, r *Rig) {
	t.Helper()
	MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "plain"))
	MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "keyed", cap.WithKey("k")))
	MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "delayed", cap.WithDelay(time.Second)))
	r.AddUnmatched(t, "{}", `"unmatched"`)
}

// Quoted is how the JSON codec writes the bodies of names.
func Quoted(names []string) []string {
	var all []string
	for _, name := range names {
		all = append(all, fmt.Sprintf("%q", name))
	}
	slices.Sort(all)
	return all
}
