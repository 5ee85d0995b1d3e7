package processor

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

const (
	// Each announcement makes every worker poll, so a gap follows it. The gap is proportional to the commits that
	// it has covered. Above one commit in announceGapPerCommit, it therefore grows to its limit.
	announceGapPerCommit, announceGapLimit = 4 * time.Millisecond, 250 * time.Millisecond
	// If the end of a transaction cannot be observed, its rows are announced at this interval and for this long.
	announceBlindGap, announceBlindFor = 15 * time.Millisecond, 50 * time.Millisecond
	// announceGapAfterFailure keeps announcements from adding load to a database that fails.
	announceGapAfterFailure = time.Second
	// relistenLimit is the longest wait before a failed listener connects again.
	relistenLimit = 10 * time.Second
)

// Announcer tells workers in other processes of committed rows that they can take. It is an optimization: they
// find what it misses within a PollInterval. It is safe for concurrent use, and a nil Announcer does nothing.
//
// It also serves a bus that is never started or stopped, so it has a goroutine only during an announcement.
type Announcer struct {
	store   storage.Announcer
	version string
	log     *slog.Logger

	unsupported atomic.Bool

	mu         sync.Mutex
	commits    int       // since the latest announcement began
	blindUntil time.Time // announcements go on until then
	busy       bool      // an announcement or its gap lasts
}

// NewAnnouncer returns nil unless the storage is a storage.Announcer.
func NewAnnouncer(store storage.Storage, version string, log *slog.Logger) *Announcer {
	s, ok := storage.As[storage.Announcer](store)
	if !ok {
		return nil
	}
	return &Announcer{store: s, version: version, log: log}
}

// Committed registers rows that are committed. It does not block.
func (a *Announcer) Committed() {
	if !a.works() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.commits++
	if !a.busy {
		a.busy = true
		go a.announce()
	}
}

// Watch registers rows written in an open transaction. It does not block.
func (a *Announcer) Watch(w storage.Writer) {
	if !a.works() {
		return
	}
	n := endNotifier(w)
	if n == nil {
		a.mu.Lock()
		a.blindUntil = time.Now().Add(announceBlindFor)
		a.mu.Unlock()
		a.Committed()
		return
	}
	if _, known := n.TxValues().LoadOrStore(a, true); known {
		return
	}
	n.OnEnd(func(committed bool) {
		if committed {
			a.Committed()
		}
	})
}

func (a *Announcer) works() bool { return a != nil && !a.unsupported.Load() }

// announce makes one announcement if any is needed, and runs again after the gap.
//
//nolint:contextcheck,nolintlint // it outlasts its callers; the directive applies to them
func (a *Announcer) announce() {
	gap, needed := a.begin()
	if !needed {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), engine.StatementTimeout) //nolint:forbidigo // it serves many callers
	defer cancel()
	err := a.store.Announce(ctx, a.version)
	if errors.Is(err, errors.ErrUnsupported) {
		a.unsupported.Store(true)
		return
	}
	if err != nil {
		a.log.LogAttrs(ctx, slog.LevelDebug, "announcing messages failed; the workers' next poll finds them", slog.Any("err", err))
		gap = announceGapAfterFailure
	}
	time.AfterFunc(gap, a.announce)
}

// begin takes the commits that the next announcement covers, and returns the gap that follows it.
func (a *Announcer) begin() (gap time.Duration, needed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	commits := a.commits
	a.commits = 0
	a.busy = commits > 0 || time.Now().Before(a.blindUntil)
	if commits == 0 {
		return announceBlindGap, a.busy
	}
	return min(time.Duration(commits)*announceGapPerCommit, announceGapLimit), true
}

// Listen calls announced after each announcement of any process, until ctx ends or the storage turns out to have none.
func (a *Announcer) Listen(ctx context.Context, announced func()) {
	if a == nil {
		return
	}
	wait := backoff.Backoff{Min: 200 * time.Millisecond, Max: relistenLimit}
	for {
		begun := time.Now()
		err := a.store.Listen(ctx, a.version, announced)
		if ctx.Err() != nil || errors.Is(err, errors.ErrUnsupported) {
			return
		}
		a.log.LogAttrs(ctx, slog.LevelDebug, "listening for messages of other processes failed; polls find them meanwhile", slog.Any("err", err))
		if time.Since(begun) > relistenLimit {
			wait.Reset()
		}
		if !wait.Sleep(ctx) {
			return
		}
	}
}
