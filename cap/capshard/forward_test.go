package capshard_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// send delivers a bus's message with the id 1.
func (s *service) send(text string, headers map[string]string) {
	s.t.Helper()
	headers[transport.HeaderID], headers[transport.HeaderSentTime] = "1", "then"
	m := &cap.Message{ID: "1", Topic: "order", Headers: headers, Body: []byte(strconv.Quote(text))}
	must(s.t, s.cfg.Options.Transport.Send(s.t.Context(), []*cap.Message{m})[0])
}

func TestExpiredMessageWithoutAShardReleasesItsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.FailedRetryCount = 10
		s.start(subscribe.To("order", s.handle, subscribe.Ordered()))
		s.publish("nobody", "1", cap.WithKey("k"), cap.WithLifetime(10*time.Second))
		s.publish("b", "2", cap.WithKey("k"))
		s.want(5 * time.Second)
		s.want(3*time.Minute, "b:2")
	})
}

func TestReplayPassesTheHomeInboxAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		var subs []subscribe.Subscription
		for _, name := range []string{"old", "added"} {
			subs = append(subs, subscribe.To("order", func(ctx context.Context, _ string) error { return s.handle(ctx, name) }, subscribe.Name(name)))
			s.down.Store(true)
			s.start(subs...)
			s.send("1", map[string]string{"tenant": "b"})
			s.down.Store(false)
			s.want(time.Minute, "b:"+name)
			must(t, s.Stop(t.Context()))
		}
	})
}

func TestEditInTheHomeInboxKeepsTheIdentity(t *testing.T) {
	t.Parallel()
	for _, arrivedOn := range []string{"", "1 order"} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t)
			s.cfg.Options.ForeignTopics = []string{"order"}
			s.start(subscribe.To("order", s.handle, subscribe.Ordered()))
			headers := map[string]string{"tenant": "new", transport.HeaderKey: "k", wire.HeaderArrivedOn: arrivedOn}
			s.send("wrong", headers)
			s.publish("b", "next", cap.WithKey("k"))
			s.want(time.Minute)
			s.directory.Store("new", "b")
			op, err := s.Home().Operator()
			must(t, err)
			failed := s.homeRows(storage.StateFailed).Rows[0]
			_, err = op.EditAndRetry(t.Context(), failed.ID.String(), operator.Edit{Digest: wire.BodyDigest(failed.Body), Body: []byte(`"right"`)})
			must(t, err)
			s.want(time.Minute, "b:right", "b:next")
			s.send("wrong", headers)
			s.want(time.Minute)
		})
	}
}
