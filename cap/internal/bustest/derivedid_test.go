package bustest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// The handler ignores the error. Its transaction may commit only if PublishMany has stored nothing.
func TestFailedPublishManyWithDerivedIDsCommitsNoPart(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ topics, want []string }{
		{[]string{"duplicate", "new", "broken"}, nil},
		{[]string{"duplicate", "broken"}, []string{"before"}},
	} {
		inService(t, func(s *service) {
			store := faultstore.Wrap(s.store, faultstore.Hooks{Append: func(ctx context.Context, tx storage.Tx, recs []*storage.Record) error {
				switch {
				case slices.ContainsFunc(recs, func(r *storage.Record) bool { return r.Topic == "out.duplicate" }):
					return storage.ErrDuplicate
				case recs[0].Topic == "out.broken":
					return errOutage
				}
				return tx.Append(ctx, recs...)
			}})
			var messages []cap.Outgoing
			for _, topic := range c.topics {
				messages = append(messages, cap.Outgoing{Topic: "out." + topic, Msg: topic, Opts: []cap.PublishOption{cap.WithDerivedID("")}})
			}
			var ran, sent journal
			publisher := subscribe.To("in", func(ctx context.Context, text string) error {
				s.wantError(cap.Publish(ctx, nil, "out.before", "before"), nil)
				s.wantError(cap.BusFromContext(ctx).PublishMany(ctx, nil, messages...), errOutage)
				return ran.handle(ctx, text)
			}, subscribe.FailedRetryCount(1))
			bus := s.start(func(o *cap.Options) { o.Storage = store }, publisher, subscribe.To("out.*", sent.handle))
			s.must(bus.Publish(s.Context(), cap.NoTx, "in", "once"))
			pass(time.Minute)
			s.wantCalls(&ran, "once")
			s.wantCalls(&sent, c.want...)
		})
	}
}
