package cap

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const sharedTablesWarning = "another service with different subscriptions shares these tables but has its own in-process queue (memqueue): " +
	"messages do not cross between them, and one can take over the other's messages and hold them as unroutable; " +
	"give each service its own tables or Options.Version, or use a shared transport such as sqlqueue"

// localQueue describes a bus on an in-process transport to other instances. Its
// text is the transport name of the inbox lease, whose destination is left empty
// so that Join does not compare it. The outbox lease still refuses other transports.
type localQueue struct {
	name, id      string
	subscriptions string // a digest, equal for replicas of a service
}

func newLocalQueue(t transport.Traits, sources []transport.Source) localQueue {
	var bindings []string
	for _, src := range sources {
		for _, topic := range src.Topics {
			bindings = append(bindings, src.Group+"\x00"+topic)
		}
	}
	slices.Sort(bindings)
	sum := sha256.Sum256([]byte(strings.Join(slices.Compact(bindings), "\x00")))
	return localQueue{name: t.Name, id: t.LocalQueue, subscriptions: fmt.Sprintf("%x", sum[:8])}
}

func (q localQueue) prefix() string { return q.name + " queue=" + q.id + " " }
func (q localQueue) suffix() string { return "subscriptions=" + q.subscriptions }
func (q localQueue) String() string { return q.prefix() + q.suffix() }

// conflicts reports whether an instance has both another queue and other
// subscriptions.
func (q localQueue) conflicts(in storage.Instance) bool {
	return strings.HasPrefix(in.Transport, q.name+" queue=") &&
		!strings.HasPrefix(in.Transport, q.prefix()) && !strings.HasSuffix(in.Transport, q.suffix())
}

// sharesTables reports whether sharedTablesWarning applies.
func (b *Bus) sharesTables(ctx context.Context, e *engines) (bool, error) {
	lister, ok := b.opts.Storage.(storage.InstanceLister)
	if !ok || e == nil || e.local.id == "" {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	live, err := lister.Instances(ctx, storage.Inbox, b.opts.Version)
	return slices.ContainsFunc(live, e.local.conflicts), err
}

// warnOfSharedTables runs after Join, so that of two services that start together
// at least one sees the other.
func (b *Bus) warnOfSharedTables(ctx context.Context, e *engines) {
	if shared, err := b.sharesTables(ctx, e); err != nil {
		b.log.Warn(ctx, "checking for other services on these tables failed", "", slog.Any("err", err))
	} else if shared {
		b.opts.Logger.LogAttrs(ctx, slog.LevelWarn, sharedTablesWarning, slog.String("version", b.opts.Version))
	}
}
