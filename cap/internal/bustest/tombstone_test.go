package bustest

import (
	"context"
	"encoding/base64"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// handleRecord records a message's key, and whether it is a tombstone.
func (j *journal) handleRecord(ctx context.Context, m *cap.Message) error {
	return j.handle(ctx, fmt.Sprintf("%s %t", recordheader.Key(m.Headers), cap.IsTombstone(m)))
}

func TestTombstoneOfATopicNeedsItsOwnKey(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		type customer struct{ ID int }
		values := cap.Topic[customer]{Name: "t", Key: func(c customer) string { return fmt.Sprint(c.ID) }}
		pointers := cap.Topic[*customer]{Name: "t", Key: func(c *customer) string { return fmt.Sprint(c.ID) }}
		var j journal
		bus := s.start(nil, subscribe.To("t", j.handleRecord))
		wantText(s, values.PublishOn(s.Context(), bus, cap.NoTx, customer{}, cap.WithTombstone()), "add WithKey")
		s.must(pointers.PublishOn(s.Context(), bus, cap.NoTx, nil, cap.WithTombstone(), cap.WithKey("17")))
		pass(time.Second)
		s.must(values.PublishOn(s.Context(), bus, cap.NoTx, customer{}))
		pass(time.Second)
		s.wantCalls(&j, "17 true", "0 false")
	})
}

func TestRefusePlaintextHandlesTheTombstoneOfABus(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys vault
		var j journal
		keys.errs.Store("acme", errOutage)
		keys.errs.Store("gone", encryption.ErrKeyDestroyed)
		reader := s.start(keys.in(encryption.RefusePlaintext), subscribe.To("#", j.handleRecord))
		writer := s.start(new(vault).in(encryption.Encrypt))
		s.must(writer.Publish(s.as("acme"), cap.NoTx, "t", nil, cap.WithTombstone(), cap.WithBinaryKey([]byte{0xff})))
		s.must(reader.Publish(s.as("gone"), cap.NoTx, "gone", nil, cap.WithTombstone(), cap.WithKey("k")))
		pass(time.Minute)
		s.wantCalls(&j)
		keys.errs.Clear()
		pass(time.Minute)
		s.wantCalls(&j, "\xff true")
		wantText(s, s.received("gone").LastError, encryption.ErrPlaintext.Error())

		s.start(keys.in(encryption.RefusePlaintext), subscribe.To("t", j.handleRecord, subscribe.Group("new")))
		for _, box := range []operator.Box{operator.Received, operator.Published} {
			_, err := s.operator.Replay(s.Context(), operator.Filter{Box: box, Topic: "t"}, operator.Bulk{ConfirmReplay: true})
			s.must(err)
			pass(time.Minute)
			s.wantCalls(&j, "\xff true")
		}
	})
}

func TestRefusePlaintextFailsAChangedTombstone(t *testing.T) {
	t.Parallel()
	const auth = "cap-tombstone-auth"
	for name, change := range map[string]func(*cap.Message){
		"id":           func(m *cap.Message) { m.ID = cap.NewID() },
		"topic":        func(m *cap.Message) { m.Topic = "other" },
		"tenant":       func(m *cap.Message) { m.Headers["tenant"] = "other" },
		"ordering key": func(m *cap.Message) { m.Headers[transport.HeaderKey] = "other" },
		"record key":   func(m *cap.Message) { recordheader.SetKey(m.Headers, []byte("other")) },
		"body":         func(m *cap.Message) { m.Body = []byte("1") },
		"no header":    func(m *cap.Message) { delete(m.Headers, auth) },
		"plain header": func(m *cap.Message) { m.Headers[auth] = base64.StdEncoding.EncodeToString([]byte("text")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var m *cap.Message
			var j journal
			inService(t, func(s *service) {
				bus := s.start(new(vault).in(encryption.RefusePlaintext), subscribe.To("#", j.handleRecord))
				s.must(bus.Publish(s.as("acme"), cap.NoTx, "t", nil, cap.WithTombstone(), cap.WithBinaryKey([]byte{0xff})))
				pass(time.Second)
				s.wantCalls(&j, "\xff true")
				row := s.received("t")
				m = &cap.Message{ID: row.MessageID, Topic: "t", Headers: row.Headers}
			})
			change(m)
			inService(t, func(s *service) {
				s.start(new(vault).in(encryption.RefusePlaintext), subscribe.To("#", j.handleRecord))
				s.must(s.queue.Send(s.Context(), []*cap.Message{m})[0])
				pass(time.Second)
				s.wantCalls(&j)
				wantText(s, s.received(m.Topic).LastError, encryption.ErrPlaintext.Error())
			})
		})
	}
}

func TestPositionAffectsNeitherHeaderLimitNorDuplicates(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.start(func(o *cap.Options) {
			o.MaxReceivedHeaders = 2
			o.KeepOnlyIDsFor = time.Hour
		}, subscribe.To("t", j.handleRecord))
		for _, position := range []string{"t 0 1 0", "t 0 2 0", ""} { // release 0.6.0 has none
			m := &cap.Message{ID: "1", Topic: "t", Headers: map[string]string{transport.HeaderID: "1", transport.HeaderTopic: "t"}}
			if position != "" {
				recordheader.Set(m.Headers, recordheader.KafkaPosition, position)
				recordheader.SetKey(m.Headers, []byte{0xff})
				recordheader.MarkTombstone(m.Headers)
			}
			s.must(s.queue.Send(s.Context(), []*cap.Message{m})[0])
			pass(time.Second)
		}
		s.wantCalls(&j, "\xff true")
		if row := s.received("t"); row.State != operator.Succeeded {
			s.Errorf("the message is %v: %s", row.State, row.LastError)
		}
	})
}
