package cap_test

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/subscribe"
)

func TestProbableMistakesAreLoggedAndNoted(t *testing.T) {
	t.Parallel()
	plain := subscribe.To("order.*", testrig.Discard[struct{}])
	keys, err := encryption.NewKeyRing("k", map[string][]byte{"k": []byte("0123456789abcdefghijklmnopqrstuv")})
	testrig.MustDo(t, err)
	encrypting := func(topics ...string) cap.Options {
		return cap.Options{TopicNamePrefix: "prod", Encryption: encryption.New(encryption.Config{Keys: keys, Topics: topics})}
	}
	for _, c := range []struct {
		want string // empty if nothing is wrong
		opts cap.Options
		sub  subscribe.Subscription
		msg  any
	}{
		{"ImmediateRetries to -1", cap.Options{FailedRetryCount: 3, FailedRetryInterval: time.Minute}, plain, nil},
		{"", cap.Options{UseStorageLock: true}, plain, nil},
		{"write=patient.*", encrypting("prod.patient.*"), plain, nil},
		{"", encrypting("prod.patient.*", "patient.*", "product.#"), plain, nil},
		{"audit.#", cap.Options{OptionalTopics: []string{"audit.>"}}, plain, nil},
		{"reply.#", cap.Options{AllowedReplyTopics: []string{"reply*"}}, plain, nil},
		{"", cap.Options{AllowedReplyTopics: []string{""}}, plain, nil},
		{"", cap.Options{AllowedReplyTopics: []string{}}, plain, nil},
		{"white space", cap.Options{DefaultGroupName: "shop "}, plain, nil},
		{"order.#", cap.Options{}, subscribe.To("order#", testrig.Discard[int]), nil},
		{"json.RawMessage", cap.Options{}, plain, []byte(`{"ID":1}`)},
		{"", cap.Options{FailedRetryCount: 3, SucceedMessageExpiredAfter: -1}, plain, struct{}{}},
		{"", cap.Options{FailedRetryCount: 4, FailedRetryInterval: time.Millisecond}, subscribe.To("a", testrig.Discard[time.Time]), []byte("{binary")},
		{"", cap.Options{}, subscribe.To("a", testrig.Discard[*cap.Message]), json.RawMessage(`{}`)},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log testrig.LockedBuffer
			c.opts.Logger, c.opts.AllowUnroutable = log.Logger(), true
			r := testrig.Running(t, c.opts, c.sub)
			for range 2 {
				if err := r.Publish(t.Context(), cap.NoTx, "other", c.msg); err != nil {
					t.Fatal(err)
				}
			}
			notes := r.Health(t.Context()).Notes
			if len(notes) != min(1, len(c.want)) || c.want != "" && (!testrig.AnyHas(notes, c.want) || !log.Has("WARN", c.want)) {
				t.Errorf("want %q once in the log and in the notes %q", c.want, notes)
			}
		})
	}
}
