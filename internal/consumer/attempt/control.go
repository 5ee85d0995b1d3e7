package attempt

import (
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
)

// control is an error with which a handler rejects, delays or snoozes its message.
type control struct {
	verb string
	wait time.Duration
	err  error

	undecodable bool // a rejection that another release may not share
	outage      bool // a snooze that is stored and logged with its error
}

const (
	reject     = "rejected"
	retryAfter = "retry after"
	snooze     = "snooze"
)

func (c *control) Error() string {
	switch {
	case c.verb == snooze:
		return fmt.Sprintf("snooze %s", c.wait)
	case c.err == nil:
		return c.verb
	}
	return c.err.Error()
}

func (c *control) Unwrap() error { return c.err }

// Reject implements subscribe.Reject.
func Reject(err error) error { return &control{verb: reject, err: err} }

// Undecodable implements subscribe.Undecodable.
func Undecodable(err error) error { return &control{verb: reject, err: err, undecodable: true} }

// RetryAfter implements subscribe.RetryAfter.
func RetryAfter(d time.Duration, err error) error {
	return &control{verb: retryAfter, wait: max(0, d), err: err}
}

// Snooze implements subscribe.Snooze.
func Snooze(d time.Duration) error { return &control{verb: snooze, wait: max(0, d)} }

// keyAgain and keyAgainMax bound the wait of a message while the key source is unavailable. After a
// longer one, Cipher.Outage would stop reporting it.
const keyAgain, keyAgainMax = 5 * time.Second, 25 * time.Second

// asControl finds the control value in a handler's error, if there is one. The errors of encryption
// imply one, and so does a transaction whose writes may be committed.
func asControl(err error) *control {
	var c *control
	switch {
	case errors.As(err, &c):
		return c
	case errors.Is(err, encryption.ErrUnavailable):
		return &control{verb: snooze, wait: keyAgain, err: err, outage: true}
	case encryption.IsPermanent(err), errors.Is(err, commitguard.ErrEndedUnseen):
		return &control{verb: reject, err: err}
	}
	return nil
}

// IsSnooze reports whether a handler's error came from Snooze.
func IsSnooze(err error) bool {
	c := asControl(err)
	return c != nil && c.verb == snooze
}

// AsksForRetry reports whether an error came from RetryAfter or Snooze.
func AsksForRetry(err error) bool {
	c := asControl(err)
	return c != nil && c.verb != reject
}

// IsReject reports whether a handler's error came from Reject.
func IsReject(err error) bool {
	c := asControl(err)
	return c != nil && c.verb == reject
}

// IsUndecodable reports whether a handler's error came from Undecodable.
func IsUndecodable(err error) bool {
	c := asControl(err)
	return c != nil && c.undecodable
}

// RequestedWait returns the duration of Snooze or RetryAfter, and 0 for other errors.
func RequestedWait(err error) time.Duration {
	if c := asControl(err); c != nil {
		return c.wait
	}
	return 0
}
