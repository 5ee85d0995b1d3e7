package nats

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// With Config.DotNetCAP, the user's transport has no stream. It sends to any, and receives through
// a transport for each first word of its topics.

func (t *Transport) hasStream() bool { return t.cfg.Stream != "" }

// streams returns the transports of the streams that are in use.
func (t *Transport) streams() (all []*Transport) {
	if t.hasStream() {
		return []*Transport{t}
	}
	for _, part := range t.parts.Range {
		all = append(all, part.(*Transport))
	}
	slices.SortFunc(all, func(a, b *Transport) int { return strings.Compare(a.cfg.Stream, b.cfg.Stream) })
	return all
}

// split divides a source and its window among its streams.
func (t *Transport) split(src transport.Source) (map[*Transport]transport.Source, error) {
	if t.hasStream() {
		return map[*Transport]transport.Source{t: src}, nil
	}
	if err := broker.CheckSource(src); err != nil {
		return nil, classify(setupError{err})
	}
	topics := map[string][]string{}
	for _, pattern := range src.Topics {
		word, _, _ := strings.Cut(pattern, ".")
		if transport.IsPattern(word) || !isName(escapeWord(word)) {
			return nil, fmt.Errorf("nats: topic %q: with Config.DotNetCAP its first word names a stream, so it cannot be a wildcard or contain a slash", pattern)
		}
		topics[escapeWord(word)] = append(topics[escapeWord(word)], pattern)
	}
	sources := map[*Transport]transport.Source{}
	src.Window = max(1, src.Window/len(topics))
	for name, patterns := range topics {
		cfg := t.cfg
		cfg.Stream = name
		cfg.Subjects = []string{name, name + ".>"}
		src.Topics = patterns
		fresh := newTransport(cfg, t.conn)
		fresh.auditor = t.auditor
		part, _ := t.parts.LoadOrStore(name, fresh)
		sources[part.(*Transport)] = src
	}
	return sources, nil
}

// addSubjects makes a stream of CAP take the topics of a group. Each CAP subscriber sets the
// subjects to its own when it starts, and an update can overwrite another, so this is repeated.
func (t *Transport) addSubjects(ctx context.Context, js jetstream.JetStream, stream jetstream.Stream, patterns []string) jetstream.Stream {
	cfg := stream.CachedInfo().Config
	missing := uncovered(cfg.Subjects, t.filters(patterns...))
	if !t.cfg.DotNetCAP || len(missing) == 0 || cfg.Mirror != nil || len(cfg.Sources) > 0 {
		return stream
	}
	var merged [][]string
	for _, subject := range slices.Concat(cfg.Subjects, missing) {
		merged = addFilter(merged, strings.Split(subject, "."))
	}
	cfg.Subjects = nil
	for _, words := range merged {
		cfg.Subjects = append(cfg.Subjects, strings.Join(words, "."))
	}
	err := t.try(ctx, featureSubjects, func(ctx context.Context) error {
		updated, err := js.UpdateStream(ctx, cfg)
		if err == nil {
			stream = updated
		}
		return err
	})
	if err != nil && !isDenied(err) && ctx.Err() == nil {
		t.cfg.Logger.WarnContext(ctx, "adding subjects to the stream failed", slog.String("stream", cfg.Name), slog.Any("subjects", missing), slog.Any("err", err))
	}
	return stream
}
