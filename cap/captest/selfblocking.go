package captest

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/subscribe"
)

// reportSelfBlocking returns middleware that names the cause when a handler on SQLite has waited for its own
// transaction, and saves the test the same wait in each retry.
func reportSelfBlocking(tb testing.TB) subscribe.Middleware {
	tb.Helper()
	return subscribe.OnError(func(ctx context.Context, err error) error {
		var busy interface{ WriterBusy() }
		if !errors.As(err, &busy) || !handlercall.InTx(ctx) || tb.Context().Err() != nil {
			return err
		}
		info, _ := cap.InfoFromContext(ctx)
		tb.Errorf("captest: handler %q of group %q writes outside its open inbox transaction. On SQLite that blocks, and elsewhere a retry repeats "+
			"the write. Use Store.ContextDB or the tx of Handle, and publish with nil.", info.Subscriber, info.Group)
		return subscribe.Reject(err)
	})
}
