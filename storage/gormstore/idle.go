package gormstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// minWaitTimeout is the lowest wait_timeout that MySQL accepts.
const minWaitTimeout = time.Second

// ExplainIdle implements txsession.IdleExplainer. PostgreSQL needs no explanation, because it names its timeout.
func (t *inboxTx) ExplainIdle(err error) error {
	idle, endErr := t.session.Idle()
	connectionLost := endErr != nil && !dialect.IsTxDone(endErr) && !t.s.d.IsServerError(endErr)
	cancelled := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) // the driver has then closed it
	if !connectionLost || cancelled || idle < minWaitTimeout || t.scope().Rules.Syntax() != sqlkind.MySQL {
		return err
	}
	return fmt.Errorf("%w (the connection was lost after the transaction had been idle for up to %s; if that exceeds the server's wait_timeout, "+
		"do slow work before the first statement, or raise the setting; see docs/repositories.md#long-jobs)", err, idle.Round(100*time.Millisecond))
}
