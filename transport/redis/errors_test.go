package redis

import (
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap/transport"
)

type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

// These quotas cover the whole database and last for hours. As ErrBusy, each message would have its
// own backoff, and would still wait for minutes after the quota has been raised.
func TestExhaustedQuotaIsAnOutage(t *testing.T) {
	t.Parallel()
	tr := New(Config{})
	t.Cleanup(func() { _ = tr.Close() })
	for _, reply := range []replyError{
		"ERR max requests limit exceeded. Limit: 500000, Usage: 500000",
		"ERR max daily request limit exceeded",
		"ERR max concurrent connections exceeded",
	} {
		if err := tr.sendError(reply, false); !errors.Is(err, transport.ErrUnavailable) || !strings.Contains(err.Error(), "plan") {
			t.Errorf("got %v, want ErrUnavailable with a remedy", err)
		}
	}
}
