package rocketmq

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport/internal/broker"
)

// ErrNoGroup is returned by Unbind for a group that has no recorded subscriptions.
var ErrNoGroup = errors.New("rocketmq: the group has no recorded subscriptions; its name includes the version, as in billing.v1")

// setupError is a mistake in the configuration, or something missing on the servers.
type setupError struct{ error }

func setupErrorf(format string, args ...any) error { return setupError{fmt.Errorf(format, args...)} }

// needsOperator reports whether an error will not pass by itself.
func needsOperator(err error) bool {
	_, setup := errors.AsType[setupError](err)
	_, certificate := errors.AsType[*tls.CertificateVerificationError](err)
	return setup || certificate || errors.Is(err, remoting.ErrMalformed) || remoting.Is(err, remoting.NoPermission, remoting.NoGroup, remoting.NotSupported)
}

// classify adds the remedy to an error, and marks it as transport.ErrUnavailable if it may pass.
func classify(err error) error {
	switch {
	case err == nil:
		return nil
	case remoting.Is(err, remoting.NoPermission):
		err = fmt.Errorf("%w; check the credentials, and the permissions in docs/rocketmq.md", err)
	case remoting.Is(err, remoting.NoGroup):
		err = fmt.Errorf("%w; create it on every broker with mqadmin updateSubGroup", err)
	case remoting.Is(err, remoting.Suspended):
		err = fmt.Errorf("%w; resume it with mqadmin updateSubGroup -s true", err)
	case errors.Is(err, io.EOF):
		err = fmt.Errorf("%w; if this persists, check the port and the use of TLS", err)
	}
	if needsOperator(err) {
		return fmt.Errorf("rocketmq: %w", err)
	}
	return broker.Unavailable(err)
}

// anySucceeded returns the first error if all results are errors.
func anySucceeded(errs []error) error {
	if slices.Contains(errs, nil) {
		return nil
	}
	return cmp.Or(errs...)
}
