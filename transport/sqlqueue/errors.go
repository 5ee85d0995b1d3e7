package sqlqueue

import (
	"errors"
	"fmt"

	"github.com/capbus/gocap/transport"
)

// ErrNoGroup is returned by Unbind and DropGroup for an unknown group.
var ErrNoGroup = errors.New("no such group; use the full name including the version, such as coupon.v1")

var (
	errClosed = fmt.Errorf("sqlqueue: the transport is closed: %w", transport.ErrUnavailable)
	// errNotInFlight is returned by a late Ack or Nack.
	errNotInFlight = errors.New("sqlqueue: the delivery was requeued because its receiver ended or lost its lease")
	errLeaseLost   = fmt.Errorf("sqlqueue: the receiver could not renew its lease in time; its messages may be redelivered: %w", transport.ErrUnavailable)
	errNoAnswer    = fmt.Errorf("sqlqueue: the database did not reply within Config.RequestTimeout: %w", transport.ErrUnavailable)
	errUnsettled   = fmt.Errorf("sqlqueue: bindings changed during every attempt to send: %w", transport.ErrUnavailable)
	errNoTables    = errors.New("the tables do not exist and Config.SkipSetup is set; see SetupSQL")
	errSchema      = errors.New("database schema is incompatible with this release")
	errStateRow    = errors.New("the state table must have exactly one row")
	errTruncated   = errors.New("the result of a poll was incomplete; its messages will be delivered again")
	errDSN         = errors.New("the DSN is invalid; see Validate")
)

// serverError is a setting of the server, the session or the pool that an operator has
// to change.
type serverError struct{ problem string }

func (e *serverError) Error() string { return e.problem }

// sizeError is a message that the server cannot take.
type sizeError struct{ problem string }

func (e *sizeError) Error() string { return e.problem }

func errUnroutable(topic string) error {
	return fmt.Errorf("sqlqueue: topic %q: %w", topic, transport.ErrUnroutable)
}

// refused rejects a message permanently.
func refused(err error) error {
	return fmt.Errorf("sqlqueue: %w: %w: %w", transport.ErrRejected, transport.ErrPermanent, err)
}

func unavailable(err error) error {
	if errors.Is(err, transport.ErrUnavailable) {
		return err
	}
	return fmt.Errorf("sqlqueue: %w: %w", transport.ErrUnavailable, err)
}

// classify wraps an error in ErrUnavailable unless it needs an operator, like a wrong
// password or a missing database, schema or privilege.
func (c *core) classify(err error) error {
	if err == nil {
		return nil
	}
	var server *serverError
	code := c.cfg.Driver.Code(err)
	if code != "" && c.permanentCode(code) || errors.As(err, &server) ||
		errors.Is(err, errDSN) || errors.Is(err, errNoDriver) || errors.Is(err, errNoTables) || errors.Is(err, errSchema) {
		return fmt.Errorf("sqlqueue: %w", err)
	}
	return unavailable(err)
}

func (c *core) permanentCode(code string) bool {
	return !c.dialect.isMissingTable(code) && c.dialect.isPermanent(code)
}

// noTable reports whether a table is not there.
func (c *core) noTable(err error) bool {
	code := c.cfg.Driver.Code(err)
	return code != "" && c.dialect.isMissingTable(code)
}

// again retries an idempotent statement after a deadlock or a broken connection.
func (c *core) again(f func() error) error {
	return repeat(f, func(err error) bool { return c.rolledBack(err) || c.cfg.Driver.Lost(err) })
}

func (c *core) rolledBack(err error) bool {
	code := c.cfg.Driver.Code(err)
	return code != "" && c.dialect.isRolledBack(code)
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
