package subscribe

import (
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
)

// Reject wraps an error so that the message fails permanently, without retries.
// errors.Is and errors.As see err. Reject(nil) also rejects.
func Reject(err error) error { return attempt.Reject(err) }

// Undecodable is Reject for a body that cannot be decoded, which a later release may
// understand: Options.RetryUndecodableFor applies. Subscriptions return it for the errors of
// their codec, except those from RetryAfter and Snooze. Use it in a handler or middleware that
// decodes by itself.
func Undecodable(err error) error { return attempt.Undecodable(err) }

// RetryAfter wraps an error so that the next attempt comes after d, at most 20 years.
// The failed one counts, also when err is nil.
func RetryAfter(d time.Duration, err error) error {
	return attempt.RetryAfter(d, err)
}

// Snooze asks for the message again after d, at most 20 years. It does not count as an attempt.
//
// Like any error, it rolls back what the handler has written or published in the inbox transaction. To keep
// a write for the next call, such as a partner's ticket, make it with cap.ContextWithTx(ctx, cap.NoTx).
func Snooze(d time.Duration) error { return attempt.Snooze(d) }

// IsReject reports whether a handler's error fails its message without a retry, as that of Reject or Undecodable does.
// It also finds a wrapped one. If Reject, RetryAfter and Snooze wrap each other, the outermost decides.
func IsReject(err error) bool { return attempt.IsReject(err) }

// IsSnooze reports whether a handler's error postpones its message without counting an attempt, as that of
// Snooze does. It finds a wrapped one as IsReject does.
func IsSnooze(err error) bool { return attempt.IsSnooze(err) }
