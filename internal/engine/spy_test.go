package engine_test

import (
	"context"
	"io"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// spy records the calls of a storage, and fails or blocks them where a test wants it to.
type spy struct {
	mem     *memstore.Store
	wrapped storage.Storage // mem with the hooks

	// These are called first; an error is the result of the call.
	onJoin, onBeat, onLeave func(context.Context) error
	onClaim                 func(context.Context, []*storage.Record) error
	onSettle                func(context.Context, []storage.Outcome) error
	// afterClaim is called when the claim is written.
	afterClaim func() error

	mu      sync.Mutex
	joins   int
	members map[int64]storage.Member // of mem
	beats   []time.Time
	left    []int64
	claims  [][]storage.ID
	settles [][]storage.Outcome
}

func newSpy() *spy {
	s := &spy{mem: memstore.New(memstore.Config{}), members: map[int64]storage.Member{}}
	s.wrapped = faultstore.Wrap(s.mem, faultstore.Hooks{Join: s.join, Beat: s.beat, Leave: s.leave, Claim: s.claim, Settle: s.settle})
	return s
}

// direct returns the member of a lease without the hooks.
func (s *spy) direct(lease *engine.Lease) (m storage.Member) {
	s.note(func() { m = s.members[lease.Number()] })
	return m
}

func (s *spy) note(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func callHook(ctx context.Context, f func(context.Context) error) error {
	if f == nil {
		return nil
	}
	return f(ctx)
}

func (s *spy) join(ctx context.Context, in storage.Instance) (storage.Member, error) {
	s.note(func() { s.joins++ })
	if err := callHook(ctx, s.onJoin); err != nil {
		return nil, err
	}
	m, err := s.mem.Join(ctx, in)
	if err == nil {
		s.note(func() { s.members[m.Number()] = m })
	}
	return m, err
}

func (s *spy) beat(ctx context.Context, m faultstore.Member) error {
	s.note(func() { s.beats = append(s.beats, time.Now()) })
	if err := callHook(ctx, s.onBeat); err != nil {
		return err
	}
	return m.Beat(ctx)
}

func (s *spy) leave(ctx context.Context, m faultstore.Member) error {
	if err := callHook(ctx, s.onLeave); err != nil {
		return err
	}
	s.note(func() { s.left = append(s.left, m.Number()) })
	return m.Leave(ctx)
}

func (s *spy) claim(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
	ids := make([]storage.ID, len(recs))
	for i, rec := range recs {
		ids[i] = rec.ID
	}
	s.note(func() { s.claims = append(s.claims, ids) })
	if s.onClaim != nil {
		if err := s.onClaim(ctx, recs); err != nil {
			return nil, err
		}
	}
	claimed, err := m.Claim(ctx, recs...)
	if err == nil && s.afterClaim != nil {
		err = s.afterClaim()
	}
	return claimed, err
}

func (s *spy) settle(ctx context.Context, m faultstore.Member, outcomes []storage.Outcome) ([]storage.ID, error) {
	s.note(func() { s.settles = append(s.settles, outcomes) })
	if s.onSettle != nil {
		if err := s.onSettle(ctx, outcomes); err != nil {
			return nil, err
		}
	}
	return m.Settle(ctx, outcomes...)
}

func idOf(n int) (id storage.ID) {
	copy(id[:], strconv.Itoa(n))
	return id
}

// hang waits until the caller's patience ends.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// lines counts the lines of a log.
type lines struct {
	mu sync.Mutex
	n  int
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.n++
	return len(p), nil
}

func (l *lines) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.n
}

func logTo(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func quietLog(w io.Writer) *ratelog.Logger { return &ratelog.Logger{Log: logTo(w)} }
