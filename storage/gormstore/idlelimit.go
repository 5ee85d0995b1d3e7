package gormstore

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/mysqlidle"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/internal/sqltx/tx/loan"
)

// publishIdleLimit applies to a publish with NoTx, between whose statements no code of the application runs.
const publishIdleLimit = 10 * time.Second

// withIdleLimit returns the connection for one of gocap's own transactions. Where only a session can have an idle
// limit, that connection has one until it is given back, so the server rolls back for a process that has vanished
// before the deadline of ctx. kept may be nil, and so is the result if the transaction should begin on the pool.
func (s *Store) withIdleLimit(ctx context.Context, kept *loan.Loan) (*loan.Loan, error) {
	deadline, bounded := ctx.Deadline()
	if commitguard.IsOnlyForMessages(ctx) { // the caller's deadline can be far away
		deadline = time.Now().Add(publishIdleLimit)
		bounded = true
	}
	if !bounded || !s.caps.IdleLimitPerSession {
		return kept, nil
	}
	if kept != nil {
		giveBack, err := mysqlidle.Limit(ctx, kept.Conn, kept.GiveBack, time.Until(deadline))
		if err != nil {
			return nil, err
		}
		return &loan.Loan{Conn: kept.Conn, GiveBack: giveBack}, nil
	}
	pool := loan.PlainPool(s.db)
	if pool == nil {
		return nil, nil
	}
	conn, giveBack, err := mysqlidle.Borrow(ctx, pool, time.Until(deadline))
	if err != nil {
		return nil, err
	}
	return &loan.Loan{Conn: conn, GiveBack: giveBack}, nil
}
