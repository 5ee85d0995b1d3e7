package subscribe_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/subscribe"
)

func TestIsRejectAndIsSnooze(t *testing.T) {
	t.Parallel()
	cause := errors.New("rejected")
	for name, c := range map[string]struct {
		err            error
		reject, snooze bool
	}{
		"nil":                      {},
		"another error":            {err: cause},
		"RetryAfter":               {err: subscribe.RetryAfter(time.Second, cause)},
		"RetryAfter over a Reject": {err: subscribe.RetryAfter(time.Second, subscribe.Reject(cause))},
		"Reject":                   {err: subscribe.Reject(nil), reject: true},
		"Undecodable":              {err: subscribe.Undecodable(cause), reject: true},
		"a wrapped Reject":         {err: fmt.Errorf("order 7: %w", subscribe.Reject(cause)), reject: true},
		"Reject over a Snooze":     {err: subscribe.Reject(subscribe.Snooze(time.Second)), reject: true},
		"Snooze":                   {err: subscribe.Snooze(0), snooze: true},
		"a joined Snooze":          {err: errors.Join(cause, subscribe.Snooze(time.Second)), snooze: true},
	} {
		if reject, snooze := subscribe.IsReject(c.err), subscribe.IsSnooze(c.err); reject != c.reject || snooze != c.snooze {
			t.Errorf("%s: IsReject is %t, and IsSnooze %t", name, reject, snooze)
		}
	}
}
