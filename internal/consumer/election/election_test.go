package election_test

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/election"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

const lease = 15 * time.Second

// link is one instance's connection to the store. Its writes are slow, so that candidates collide.
type link struct {
	storage.Metadata

	down, forgets, blind atomic.Bool
	failures             atomic.Int32
}

var errDown = errors.New("the database is down")

func (l *link) PutEntry(ctx context.Context, e storage.Entry, ttl time.Duration) error {
	time.Sleep(10 * time.Millisecond)
	switch {
	case l.down.Load():
		return errDown
	case l.forgets.Load():
		return l.DeleteEntry(ctx, e.Kind, e.Name)
	}
	return l.Metadata.PutEntry(ctx, e, ttl)
}

func (l *link) DeleteEntry(ctx context.Context, kind, name string) error {
	if l.down.Load() {
		return errDown
	}
	return l.Metadata.DeleteEntry(ctx, kind, name)
}

func (l *link) Entries(ctx context.Context, q storage.EntryQuery) ([]storage.Entry, error) {
	if l.blind.Load() {
		return nil, nil
	}
	return l.Metadata.Entries(ctx, q)
}

func (l *link) run(ctx context.Context, name string, work func(context.Context) error) error {
	return l.election(name).Run(ctx, work)
}

func (l *link) election(name string) election.Election {
	return election.Election{Store: l, Name: name, Candidate: rand.Text(), Lease: lease, Report: func(_ context.Context, err error, _ time.Duration) {
		if err != nil {
			l.failures.Add(1)
		}
	}}
}

// stand starts a candidate that works for as long as it may, and reports whether it does.
func (l *link) stand(t *testing.T, name string) *atomic.Bool {
	t.Helper()
	var elected atomic.Bool
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		err := l.run(t.Context(), name, func(ctx context.Context) error {
			elected.Store(true)
			<-ctx.Done()
			elected.Store(false)
			return nil
		})
		if t.Context().Err() == nil && !errors.Is(err, election.ErrLost) {
			t.Errorf("Run returned %v", err)
		}
	})
	time.Sleep(time.Second)
	return &elected
}

func TestCandidatesWorkOneAfterAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, begun := &link{Metadata: memstore.New(memstore.Config{})}, time.Now()
		l.stand(t, "another job")
		var working atomic.Int32
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				err := l.run(t.Context(), "job", func(ctx context.Context) error {
					defer working.Add(-1)
					if working.Add(1) > 1 {
						return errors.New("two are elected")
					}
					time.Sleep(3 * lease)
					return ctx.Err()
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if idle := time.Since(begun) - 5*3*lease; idle > 2*lease {
			t.Errorf("the handovers took %v", idle)
		}
	})
}

func TestOnlyALongOutageEndsAClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New(memstore.Config{})
		cutOff := &link{Metadata: store}
		first, second := cutOff.stand(t, "job"), (&link{Metadata: store}).stand(t, "job")
		for _, outage := range []time.Duration{lease / 2, lease + 2*time.Second} {
			cutOff.down.Store(true)
			time.Sleep(outage)
			if lost := outage > lease; first.Load() == lost || second.Load() != lost || cutOff.failures.Load() == 0 {
				t.Errorf("after %v, elected are %t and %t, with %d reported failures", outage, first.Load(), second.Load(), cutOff.failures.Load())
			}
			cutOff.down.Store(false)
			time.Sleep(lease)
		}
	})
}

func TestOneOfTwoElectedResigns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &link{Metadata: memstore.New(memstore.Config{})}
		l.forgets.Store(true) // as after a failover
		first, second := l.stand(t, "job"), l.stand(t, "job")
		if !first.Load() || !second.Load() {
			t.Fatal("the candidates have seen each other")
		}
		l.forgets.Store(false)
		time.Sleep(lease)
		if first.Load() == second.Load() {
			t.Errorf("both are elected: %t", first.Load())
		}
	})
}

func TestNoteReachesTheSuccessorInItsJob(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &link{Metadata: memstore.New(memstore.Config{})}
		for _, step := range []struct{ job, reads, writes string }{{"a", "", "1"}, {"b", "", "2"}, {"a", "1", ""}, {"a", "", ""}} {
			note := election.Election{Store: l, Name: step.job, Lease: lease}.Note()
			err := l.run(t.Context(), step.job, func(ctx context.Context) error {
				got, err := note.Read(ctx)
				if string(got) != step.reads {
					t.Errorf("%+v: read %q", step, got)
				}
				return errors.Join(err, note.Write(ctx, []byte(step.writes)))
			})
			if err != nil {
				t.Error(err)
			}
			time.Sleep(10 * lease)
		}
	})
}

// The work ends while the store is unreachable, so the claim cannot be withdrawn.
func TestCandidateDoesNotWaitForItsOwnClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &link{Metadata: memstore.New(memstore.Config{})}
		e := l.election("job")
		err := e.Run(t.Context(), func(context.Context) error {
			l.down.Store(true)
			return errDown
		})
		if !errors.Is(err, errDown) {
			t.Fatalf("Run returned %v", err)
		}
		time.Sleep(2 * time.Second)
		l.down.Store(false)
		begun := time.Now()
		if err := e.Run(t.Context(), func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		if waited := time.Since(begun); waited > time.Second {
			t.Errorf("the second election took %v", waited)
		}
	})
}

func TestWaitingCandidateWithdrawsItsEarlierClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New(memstore.Config{})
		var elections []election.Election
		for range 2 { // each leaves a claim, without seeing the other's
			l := &link{Metadata: store}
			l.blind.Store(true)
			e := l.election("job")
			if err := e.Run(t.Context(), func(context.Context) error { l.down.Store(true); return nil }); err != nil {
				t.Fatal(err)
			}
			l.down.Store(false)
			l.blind.Store(false)
			elections = append(elections, e)
		}
		begun := time.Now()
		var all sync.WaitGroup
		for _, e := range elections {
			all.Go(func() {
				if err := e.Run(t.Context(), func(context.Context) error { return nil }); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if waited := time.Since(begun); waited >= lease-time.Second {
			t.Errorf("the claims had to expire: the elections took %v", waited)
		}
	})
}
