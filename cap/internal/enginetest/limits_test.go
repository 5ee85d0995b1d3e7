package enginetest

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestOversizedMessageCanBeRetriedWithAHigherLimit(t *testing.T) {
	t.Parallel()
	for limit, opts := range map[string]cap.Options{"MaxReceivedBodySize": {MaxReceivedBodySize: 6}, "MaxReceivedHeaders": {MaxReceivedHeaders: 2}} {
		synctest.Test(t, func(t *testing.T) {
			j := testrig.NewJournal()
			r := testrig.Running(t, opts, subscribe.To("a", j.Handler))
			if err := r.Publish(t.Context(), cap.NoTx, "a", "large"); err != nil {
				t.Fatal(err)
			}
			testrig.Elapse(time.Second)
			row := r.Row(t, storage.Inbox)
			if err := r.Stop(t.Context()); err != nil || !row.Final || !strings.Contains(row.LastError, limit) || len(j.All()) > 0 {
				t.Fatalf("%s: row %+v, handled %q, %v", limit, row, j.All(), err)
			}
			op, err := r.Again(t, cap.Options{MaxReceivedBodySize: 7}, subscribe.To("a", j.Handler)).Started(t).Operator()
			if err == nil {
				_, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, MessageID: row.MessageID}, operator.Bulk{})
			}
			if err != nil || j.Wait(t, 1)[0] != "large" {
				t.Errorf("%s: handled %q, %v", limit, j.All(), err)
			}
		})
	}
}

func TestLongTextsAreTruncated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		huge := strings.Repeat("世", 350_000)
		var out bytes.Buffer
		log := slog.New(slog.NewTextHandler(&out, nil))
		r := testrig.Running(t, cap.Options{Logger: log, FailedRetryCount: 2, Middleware: []subscribe.Middleware{subscribe.Logging(log, slog.LevelInfo)}},
			subscribe.To("a", func(context.Context, int) error { return errors.New(huge) }),
			subscribe.To("*", func(context.Context, int) error { panic(huge) }))
		if err := r.Publish(t.Context(), cap.NoTx, "a", 1); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Second)
		if err := r.Stop(t.Context()); err != nil || out.Len() > 50_000 || !strings.Contains(out.String(), "世… (1050000 bytes)") {
			t.Errorf("the log has %d bytes, want truncated errors; Stop: %v", out.Len(), err)
		}
		for _, err := range []error{r.Publish(t.Context(), cap.NoTx, huge, 1), r.Publish(t.Context(), cap.NoTx, "a", 1, cap.WithID(huge), cap.WithHeader(huge, ""))} {
			if err == nil || len(err.Error()) > 5000 {
				t.Errorf("want a short error, got %.100v", err)
			}
		}
	})
}
