package bustest_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// tenantLog checks that each line about a message names the tenant.
type tenantLog struct {
	t      *testing.T
	tenant string
}

func (l tenantLog) Write(p []byte) (int, error) {
	if line := string(p); strings.Contains(line, "msg_id=") && strings.Contains(line, " tenant="+l.tenant) != (l.tenant != "") {
		l.t.Errorf("want the tenant %q in %s", l.tenant, line)
	}
	return len(p), nil
}

// The simulation covers BrokerRetry, which memqueue lacks.
func TestTheTenantFollowsTheWork(t *testing.T) {
	t.Parallel()
	for want, opt := range map[string]cap.PublishOption{
		"acme": cap.WithHeader("unrelated", "x"), "zeta": cap.WithHeader("tenant", "zeta"), "": cap.WithHeader("tenant", ""),
	} {
		synctest.Test(t, func(t *testing.T) {
			results := make(chan string, 16)
			forward := func(ctx context.Context) error { return cap.Publish(ctx, cap.NoTx, "result", "") }
			fail := func(ctx context.Context, _ string) error {
				return subscribe.Reject(errors.Join(errors.New("refused"), forward(ctx)))
			}
			bus := captest.NewWith(t, func(o *cap.Options) {
				o.TenantHeader, o.AllowedReplyTopics = "tenant", []string{"result"}
				o.Logger = slog.New(slog.NewTextHandler(tenantLog{t, want}, nil))
				o.Middleware = []subscribe.Middleware{subscribe.Logging(o.Logger, slog.LevelInfo)}
				o.FailedThresholdCallback = func(ctx context.Context, _ cap.FailedInfo) { _ = forward(ctx) }
			},
				subscribe.To("t", fail, subscribe.Group("inbox")),
				subscribe.ToBatch("t", func(ctx context.Context, _ []string) error { return forward(ctx) }, subscribe.Group("batch")),
				subscribe.Reply("t", func(context.Context, string) (string, error) { return "", nil }),
				subscribe.To("result", func(ctx context.Context, _ string) error {
					results <- cap.TenantFromContext(ctx)
					return nil
				}))
			if err := bus.Publish(cap.ContextWithTenant(t.Context(), "acme"), cap.NoTx, "t", "", opt, cap.WithReplyTo("result")); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			if len(results) != 4 {
				t.Errorf("%d results, want those of three handlers and a callback", len(results))
			}
			for range len(results) {
				if got := <-results; got != want {
					t.Errorf("a result has the tenant %q, want %q", got, want)
				}
			}
		})
	}
}

func TestATenantIsNeverDropped(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ header, tenant, want string }{
		{"", "acme", "Options.TenantHeader is not set"},
		{"cap-msg-id", "acme", "set by the framework"},
		{"tenant", "a\x00", "without NUL"},
		{"tenant", strings.Repeat("a", 1<<20), "MaxHeaderBytes"},
	} {
		bus, err := cap.New(cap.Options{Storage: memstore.New(memstore.Config{}), Registry: &subscribe.Registry{}, TenantHeader: c.header})
		if err == nil {
			err = bus.Publish(cap.ContextWithTenant(t.Context(), c.tenant), cap.NoTx, "t", "")
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want an error with %q", err, c.want)
		}
	}
}
