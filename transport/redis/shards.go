package redis

import (
	"context"
	"strings"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A command or a script can use only the keys of one hash slot. So with Config.Sharded, the user's
// transport works through a part for each stream, whose own keys are in that stream's slot.

// minPartWindow keeps the reads of a group with many streams efficient.
const minPartWindow = 16

func (t *Transport) hasParts() bool { return t.cfg.Sharded && t.stream == "" }

func (t *Transport) part(stream string) *Transport {
	part, ok := t.parts.Load(stream)
	if !ok {
		part, _ = t.parts.LoadOrStore(stream, &Transport{connection: t.connection, cfg: t.cfg, auditor: t.auditor, sharing: t.sharing, stream: stream})
	}
	return part.(*Transport)
}

// withParts returns the transport and its parts.
func (t *Transport) withParts() []*Transport {
	all := []*Transport{t}
	for _, part := range t.parts.Range {
		all = append(all, part.(*Transport))
	}
	return all
}

// tagOf returns the hash tag that puts other keys into the slot of a key, or "" if there is none.
func tagOf(key string) string {
	if tagged := hashTag.FindString(key); tagged != "" {
		return tagged[strings.IndexByte(tagged, '{'):]
	}
	if strings.Contains(key, "}") {
		return ""
	}
	return "{" + key + "}"
}

func (t *Transport) sendParts(ctx context.Context, msgs []*transport.Message) []error {
	byTopic := map[string][]*transport.Message{}
	for _, m := range msgs {
		byTopic[m.Topic] = append(byTopic[m.Topic], m)
	}
	errs, results := make([]error, len(msgs)), map[string][]error{}
	for i, m := range msgs {
		if _, sent := results[m.Topic]; !sent {
			results[m.Topic] = t.part(t.streamKey(m.Topic)).Send(ctx, byTopic[m.Topic])
		}
		errs[i] = results[m.Topic][0]
		results[m.Topic] = results[m.Topic][1:]
	}
	return errs
}

// joinParts also returns the streams that cannot be read yet, because their receivers try again.
func (t *Transport) joinParts(ctx context.Context, src transport.Source, streams []string) ([]string, error) {
	for _, stream := range streams {
		if _, err := t.part(stream).joinStreams(ctx, src, nil); err != nil {
			return nil, err
		}
	}
	return streams, nil
}

// receiveParts runs a receiver for each of the streams, and for those that the group gets later.
func (t *Transport) receiveParts(ctx context.Context, src transport.Source, added []string, deliver func(context.Context, []transport.Delivery)) error {
	return broker.ReceiveParts(ctx, deliver, func(ctx context.Context, start func(broker.ReceiveFunc, transport.Source)) (err error) {
		for known := added; err == nil; known = append(known, added...) {
			for _, stream := range added {
				share := src
				share.Window = max(min(src.Window, minPartWindow), src.Window/len(known))
				start(t.part(stream).Receive, share)
			}
			if err = broker.Sleep(ctx, t.cfg.RefreshInterval); err == nil {
				added, err = t.joinStreams(ctx, src, known)
			}
		}
		return classify(err)
	})
}
