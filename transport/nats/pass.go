package nats

import (
	"encoding/json"
	"maps"
	"strconv"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// pass is one reading of the stream by a group.
type pass struct {
	Number int `json:"number,omitempty"`
	// Acked is, for each pattern of an earlier pass, a sequence up to which its messages are acknowledged.
	Acked map[string]uint64 `json:"acked,omitempty"`
	// Except lists, for a pattern that was added on a stream of others, the overlapping patterns that the group
	// had before. Their messages may be unread, so its entry in Acked does not apply to them.
	Except map[string][]string `json:"except,omitempty"`
	// Inherited replaces such a pattern's entry in Acked for the subjects that the group's predecessor has read.
	Inherited map[string]uint64 `json:"inherited,omitempty"`
	// Until is the time of the stream's last message, in Unix nanoseconds. A later message with
	// such a sequence belongs to a stream that was created again.
	Until int64 `json:"until,omitempty"`
}

func passOf(cfg jetstream.ConsumerConfig) (p pass) {
	_ = json.Unmarshal([]byte(cfg.Metadata[metadataPass]), &p) // the first pass has none
	return p
}

// metadata returns what a consumer records of its pass. The size of metadata is limited, so it has the
// patterns only if a full server has kept them out of the saved state.
func (p pass) metadata(saved pass) map[string]string {
	if p.Number == 0 {
		return nil
	}
	if p.Number == saved.Number {
		return map[string]string{metadataPass: `{"number":` + strconv.Itoa(p.Number) + `}`}
	}
	encoded, _ := json.Marshal(p) // it has only strings and numbers
	return map[string]string{metadataPass: string(encoded)}
}

// maxWaiting returns the limit of open pulls for the pass's consumer, which is the server's default in the first pass.
// The server refuses to change it, so an update that was meant for the consumer of another pass fails.
func (p pass) maxWaiting() int {
	const serverDefault = 512
	return serverDefault + p.Number%serverDefault
}

// handled reports whether an earlier pass has acknowledged a message.
func (p pass) handled(msg *natsgo.Msg, h *handover, topicOf func(subject string) string) bool {
	if len(p.Acked) == 0 {
		return false
	}
	meta, err := msg.Metadata()
	if err != nil || meta.Timestamp.UnixNano() > p.Until {
		return false
	}
	topic := topicOf(msg.Subject)
	for pattern, acked := range p.Acked {
		inherited, ok := p.Inherited[pattern]
		if ok && len(h.positions(msg.Subject)) > 0 {
			acked = inherited
		}
		if meta.Sequence.Stream <= acked && transport.Match(pattern, topic) && !broker.MatchAny(p.Except[pattern], topic) {
			return true
		}
	}
	return false
}

// furthest returns the highest position of the earlier passes, which the current one may not have reached yet.
func (p pass) furthest() (sequence uint64) {
	for _, acked := range p.Acked {
		sequence = max(sequence, acked)
	}
	return sequence
}

// follow adds what the group's consumer knows to the state. It reports false, and takes no position,
// if the consumer belongs to an earlier pass.
func (s *groupState) follow(c *jetstream.ConsumerInfo) (current bool) {
	s.Patterns = broker.Union(s.Patterns, unsavedPatterns(c.Config))
	its := passOf(c.Config)
	if its.Number < s.Pass.Number {
		return false
	}
	if its.Number > s.Pass.Number { // a full server has not saved it
		s.Pass = its
		s.Acked = max(c.Config.OptStartSeq, 1) - 1
	}
	s.Acked = max(s.Acked, ackedThrough(c))
	return true
}

// markHandled makes later passes skip the messages of some patterns up to a sequence. The stream must have been
// read after that sequence was.
func (p *pass) markHandled(patterns []string, through uint64, log jetstream.StreamState) {
	acked := map[string]uint64{}
	maps.Copy(acked, p.Acked)
	except := map[string][]string{}
	maps.Copy(except, p.Except)
	inherited := map[string]uint64{}
	maps.Copy(inherited, p.Inherited)
	for _, pattern := range patterns {
		if through >= acked[pattern] {
			acked[pattern] = through
			delete(except, pattern)
			delete(inherited, pattern)
		} else if before, ok := inherited[pattern]; ok {
			inherited[pattern] = max(before, through)
		}
	}
	p.Acked = acked
	p.Except = except
	p.Inherited = inherited
	p.Until = max(0, log.LastTime.UnixNano())
}

// markUnknownUnbound covers a state whose Unbind has not recorded its patterns, as in 0.13.0. Any stored message
// may then have been handled, too long ago for an inbox to know it.
func (s *groupState) markUnknownUnbound(log jetstream.StreamState) {
	if s.Unbound != "" && len(s.Pass.Acked) == 0 {
		s.Pass.markHandled([]string{"#"}, s.Acked, log)
	}
}
