package simulation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
)

// These stand for calls that take effect, but whose reply is lost.
const (
	commitReply = "the reply to Commit"
	settleReply = "the reply to Settle"
	acceptReply = "the reply to Accept"
)

// maxCallsAtOnce is the number of database calls at one instant that reveals a busy loop.
const maxCallsAtOnce = 50_000

var (
	errKilled    = errors.New("the process was killed")
	errBegin     = errors.New("injected failure of BEGIN")
	errStatement = errors.New("injected failure of a statement")
)

// databaseFault makes database calls of some instances fail.
type databaseFault struct {
	instances []int
	method    string // "" for an outage, in which all calls fail
	calls     int    // of that method, which are still to fail
	silent    bool   // calls hang until their deadline, or the end of the fault
	until     time.Duration
}

type failedCall struct {
	at     time.Duration
	method string
}

// breakDatabase applies a fault, and returns when it has ended.
func (w *world) breakDatabase(f *databaseFault, length time.Duration) {
	kind := failingCalls
	w.locked(func() {
		f.until = w.now() + length
		w.databaseFaults = append(w.databaseFaults, f)
		if f.method != "" {
			return
		}
		kind = databaseOutage
		for _, i := range f.instances { // A lease can still expire before the next heartbeat.
			w.interruptions = append(w.interruptions, interruption{period{w.now(), f.until + w.lease/3}, i})
		}
	})
	defer w.disturb(kind)()
	time.Sleep(length)
}

// database returns the process's connection to the store.
func (p *process) database() storage.Storage {
	return faultstore.Wrap(p.store, faultstore.Hooks{
		Before: func(ctx context.Context, c faultstore.Call) error {
			call := func() error {
				time.Sleep(p.latency)
				return p.injectFault(ctx, c.Method)
			}
			if exemptFromLimit(c.Method) {
				return call()
			}
			return connlimit.Do(ctx, call)
		},
		Join: func(ctx context.Context, in storage.Instance) (storage.Member, error) {
			m, err := p.store.Join(ctx, in)
			if err == nil {
				p.locked(func() { p.owners = append(p.owners, m.Number()) })
			}
			return m, err
		},
		Accept: func(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
			p.recordArrivals(recs)
			fresh, err := m.Accept(ctx, recs...)
			if err := cmp.Or(err, p.injectFault(ctx, acceptReply)); err != nil {
				return nil, err
			}
			return fresh, nil
		},
		Supersede: p.supersede,
		Edit:      p.editHeld,
		Split: func(ctx context.Context, m faultstore.Member, row *storage.Record, into []*storage.Record) ([]*storage.Record, error) {
			p.recordArrivals(into)
			return m.Split(ctx, row, into...)
		},
		Settle: func(ctx context.Context, m faultstore.Member, outcomes []storage.Outcome) ([]storage.ID, error) {
			lost, err := m.Settle(ctx, outcomes...)
			if err != nil {
				return nil, err
			}
			p.recordOutcomes(filter(outcomes, func(o storage.Outcome) bool { return !slices.Contains(lost, o.ID) }))
			if err := p.injectFault(ctx, settleReply); err != nil {
				return nil, err
			}
			return lost, nil
		},
		AppendBound: func(ctx context.Context, w storage.Writer, recs []*storage.Record) error {
			err := w.Append(ctx, recs...)
			if errors.Is(err, storage.ErrDuplicate) && recs[0].Topic == tickTopic { // The scheduler would ignore it.
				p.violate(phantom, "the occurrence %v was published again", recs[0].ID)
			}
			return err
		},
		Commit: func(tx storage.Tx) error {
			if err := tx.Commit(); err != nil {
				return err
			}
			_, err := p.faultFor(commitReply)
			return err
		},
	})
}

// exemptFromLimit reports whether a SQL storage makes the call whatever Options.EngineConnections is.
func exemptFromLimit(method string) bool {
	return slices.Contains([]string{
		"Beat", "Leave", "Begin", "Append", "AppendBound", "SettleBatch", "SettleTx", "Commit", "CancelDelayed", "InsertSaga", "LockSaga", "UpdateSaga",
		"LockTimer", "SetTimer", "SaveSchedule",
	}, method)
}

func (p *process) injectFault(ctx context.Context, method string) error {
	wait, err := p.faultFor(method)
	if wait > 0 {
		return errors.Join(err, sleep(ctx, wait))
	}
	return err
}

// faultFor returns the error of a call, if any, and the wait before it.
func (p *process) faultFor(method string) (time.Duration, error) {
	if p.dead.Load() {
		return 0, errKilled
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	if p.callsAtOnce++; now != p.instant {
		p.instant, p.callsAtOnce = now, 0
	} else if p.callsAtOnce == maxCallsAtOnce { // Virtual time would never advance.
		p.violate(busyLoop, "instance %d calls %s without ever waiting, at %v", p.instance, method, now)
		p.die(time.Minute)
	}
	for _, f := range p.databaseFaults {
		if now >= f.until || !slices.Contains(f.instances, p.instance) || f.method != "" && (f.method != method || f.calls == 0) {
			continue
		}
		f.calls--
		p.failedCalls = append(p.failedCalls, failedCall{now, method})
		err := errStatement
		if method == "Begin" {
			err = errBegin
		}
		if f.silent {
			return f.until - now, err
		}
		return 0, err
	}
	return 0, nil
}
