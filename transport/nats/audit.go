package nats

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Audit implements transport.Auditor.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	findings := t.auditor.Audit(ctx, func(ctx context.Context) (all []string, failure error) {
		for _, part := range t.streams() {
			risks, err := part.inspect(ctx)
			all = append(all, risks...)
			failure = cmp.Or(failure, err)
		}
		return all, failure
	})
	notes := t.missingPermissions()
	for _, part := range t.streams() {
		notes = broker.Union(notes, part.missingPermissions())
	}
	findings.Risks = append(findings.Risks, notes...)
	return findings
}

func (t *Transport) inspect(ctx context.Context) (risks []string, _ error) {
	js, err := t.conn.get(ctx)
	if err != nil {
		return nil, err
	}
	stream, err := t.ensureStream(ctx, js)
	if err != nil {
		return nil, err
	}
	cfg := stream.CachedInfo().Config
	risk := func(present bool, text string) {
		if present {
			risks = append(risks, "NATS stream "+cfg.Name+" "+text)
		}
	}
	risks = t.unsafeSettings(cfg)
	risk(cfg.MaxBytes > 0 && float64(stream.CachedInfo().State.Bytes) > 0.9*float64(cfg.MaxBytes),
		"is nearly full; messages of stopped groups, and of subjects that no group reads, stay until an operator purges them")
	risk(t.cfg.AllowAtomic && !safeForBatches(&cfg),
		"gets key runs one message at a time despite Config.AllowAtomic; it needs server 2.15, allow_atomic and no republish")
	for _, subject := range cfg.Subjects {
		risk(isMisspelled(subject), "has the subject "+subject+", which probably misses the topics that were meant; "+
			"in Config.Subjects and in the stream, give one subject per entry, with * or > as a whole word, as in order.>")
	}
	if t.reserve.heldSubject() != "" { // it may have a reader by now
		t.refreshReserve(ctx, js, nil)()
	}
	held := t.reserve.heldSubject()
	risk(held != "", heldBack(held))
	for name := range t.groups.Range {
		g, err := t.openGroup(ctx, js, stream, name.(string))
		if err == nil {
			err = g.checkpoint(ctx)
		}
		if err != nil {
			return risks, err
		}
		risk(g.bucket.stream.CachedInfo().Config.Replicas < cfg.Replicas, "has more replicas than its bucket "+t.bucketName()+", without which no group receives")
		back, err := g.capIsBack(ctx)
		if err != nil {
			return risks, err
		}
		risk(back, "is also read by .NET CAP with the group "+g.name+", so both handle each message; stop one of them")
		if back, err = g.predecessorIsBack(ctx); err != nil {
			return risks, err
		}
		risk(back, "is also read through consumer "+t.cfg.Consumers[g.name]+", which group "+g.name+" has replaced, so both handle each message; stop one of them")
	}
	return slices.Compact(risks), nil
}

// unsafeSettings describes how a stream can lose messages, or stop.
func (t *Transport) unsafeSettings(cfg jetstream.StreamConfig) (risks []string) {
	add := func(present, accepted bool, text string) {
		if present {
			risks = append(risks, t.auditor.Setting("NATS stream "+cfg.Name+" "+text, transport.Setting{Name: text, Accepted: accepted}))
		}
	}
	lossy := func(present bool, text string) { add(present, t.cfg.AllowLoss, text) }
	risk := func(present bool, text string) { add(present, false, text) }
	lossy(cfg.Storage == jetstream.MemoryStorage, "has memory storage, so a restart loses its messages")
	lossy(cfg.PersistMode == jetstream.AsyncPersistMode, "has persist_mode async, so a crash loses the latest messages")
	lossy(cfg.Replicas < 2, "has one replica, so a power failure can lose the latest messages unless the server has sync_interval: always")
	risk(cfg.Replicas == 2, "has two replicas, so it stops while either node is down; give it three")
	risk(cfg.Retention == jetstream.InterestPolicy, "has interest retention, which discards messages that have no consumer yet")
	risk(cfg.MaxAge > 0, "deletes messages after max_age "+cfg.MaxAge.String()+", even if they are unread")
	risk(discardsOld(cfg), "deletes unread messages when it reaches a limit; set its discard policy to new")
	risk(cfg.Replicas > 1 && cfg.MaxBytes <= 0, "has no max_bytes, and a cluster node that reaches max_file_store stops serving it; see Config.MaxBytes")
	return risks
}

// discardsOld reports whether a stream deletes its oldest messages for new ones.
func discardsOld(cfg jetstream.StreamConfig) bool {
	return cfg.Discard == jetstream.DiscardOld && (cfg.MaxMsgs > 0 || cfg.MaxBytes > 0) || cfg.MaxMsgsPerSubject > 0 && !cfg.DiscardNewPerSubject
}

// isMisspelled reports a subject that NATS takes literally, although it looks like a pattern or a list.
func isMisspelled(subject string) bool {
	return slices.ContainsFunc(strings.Split(subject, "."), func(word string) bool {
		return word != "*" && word != ">" && strings.ContainsAny(word, "*>#,")
	})
}
