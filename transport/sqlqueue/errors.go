package sqlqueue

import (
	"errors"
	"fmt"

	"github.com/capbus/gocap/transport"
)

// ErrNoGroup is the answer to an operator who names a group that is not there.
var ErrNoGroup = errors.New("there is no such group; its name is the full one, with version, such as coupon.v1")

var (
	errClosed = fmt.Errorf("sqlqueue: the transport is closed: %w", transport.ErrUnavailable)
	// errNotInHand answers an Ack or Nack that came too late.
	errNotInHand = errors.New("sqlqueue: the delivery was given back: its receiver had ended or was lost")
	errLeaseLost = fmt.Errorf("sqlqueue: the receiver could not renew its lease in time, others may have its messages: %w", transport.ErrUnavailable)
	errNoAnswer  = fmt.Errorf("sqlqueue: the database did not answer within Config.RequestTimeout: %w", transport.ErrUnavailable)
	errUnsettled = fmt.Errorf("sqlqueue: groups and topics are changing all the time: %w", transport.ErrUnavailable)
	errNoTables  = errors.New("the tables are not there, and Config.SkipSetup is set; see SetupSQL")
	errSchema    = errors.New("database schema is incompatible with this release")
	errStateRow  = errors.New("the state table must have exactly one row")
	errTruncated = errors.New("the result of a poll was incomplete; its messages will be delivered again")
	errDSN       = errors.New("the DSN is not an address; see Validate")
)

// serverError is a setting of the server, the session or the pool that somebody has
// to change.
type serverError struct{ problem string }

func (e *serverError) Error() string { return e.problem }

// sizeError is a message that the server cannot take.
type sizeError struct{ problem string }

func (e *sizeError) Error() string { return e.problem }

func errUnroutable(topic string) error {
	return fmt.Errorf("sqlqueue: topic %q: %w", topic, transport.ErrUnroutable)
}

// refused is an answer that the same message would get for ever.
func refused(err error) error {
	return fmt.Errorf("sqlqueue: %w: %w: %w", transport.ErrRejected, transport.ErrPermanent, err)
}

// unavailable is for what a later call may find well again.
func unavailable(err error) error {
	if errors.Is(err, transport.ErrUnavailable) {
		return err
	}
	return fmt.Errorf("sqlqueue: %w: %w", transport.ErrUnavailable, err)
}

// lasting keeps errors that somebody has to do something about as they are: a
// wrong password, a database, schema or right that is missing. All others may pass
// by themselves; tables that are gone are made again.
func (c *core) lasting(err error) error {
	if err == nil {
		return nil
	}
	var server *serverError
	code := c.cfg.Driver.Code(err)
	if code != "" && c.lastingAnswer(code) || errors.As(err, &server) ||
		errors.Is(err, errDSN) || errors.Is(err, errNoDriver) || errors.Is(err, errNoTables) || errors.Is(err, errSchema) {
		return fmt.Errorf("sqlqueue: %w", err)
	}
	return unavailable(err)
}

func (c *core) lastingAnswer(code string) bool {
	return !c.dialect.saysNoTable(code) && c.dialect.saysLasting(code)
}

// noTable reports whether a table is not there.
func (c *core) noTable(err error) bool {
	code := c.cfg.Driver.Code(err)
	return code != "" && c.dialect.saysNoTable(code)
}

// again repeats a statement that does no harm when it is run twice, if the server
// took it back because of others (a deadlock) or the connection had gone while it
// was idle.
func (c *core) again(f func() error) error {
	return repeat(f, func(err error) bool { return c.takenBack(err) || c.cfg.Driver.Lost(err) })
}

func (c *core) takenBack(err error) bool {
	code := c.cfg.Driver.Code(err)
	return code != "" && c.dialect.saysTakenBack(code)
}

// repeat tries a few times, while the error is one that passes.
func repeat(f func() error, passes func(error) bool) error {
	err := f()
	for range 2 {
		if err == nil || !passes(err) {
			break
		}
		err = f()
	}
	return err
}
