package pulsar

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Codes of the binary protocol.
const (
	codeDenied    = "AuthorizationError"
	codeNoTopic   = "TopicNotFound"
	codeOtherType = "ConsumerBusy"
	codeThrottled = "TooManyRequests"
	codeNotReady  = "ServiceNotReady"
)

const grantRemedy = "grant the role produce to send, and consume to receive"

// The client has no type for the errors of a broker. It returns the code alone for a lookup,
// and otherwise puts it before the broker's text.
var codePattern = regexp.MustCompile(`^(?:server error: (\w+):|([A-Z]\w+)$)`)

// A serverError is a broker's answer to a request.
type serverError struct {
	code  string
	cause error
}

func (e *serverError) Unwrap() error { return e.cause }

func (e *serverError) Error() string {
	switch e.code {
	case codeDenied:
		return e.cause.Error() + " (" + grantRemedy + ")"
	case codeNoTopic:
		return e.cause.Error() + " (create the topic, or let the namespace create topics automatically)"
	case codeOtherType:
		return e.cause.Error() + " (all instances of a group must agree on whether it is ordered)"
	}
	return e.cause.Error()
}

// withCode turns an error of the client into a serverError, if it is one.
func withCode(err error) error {
	if err == nil {
		return nil
	}
	if m := codePattern.FindStringSubmatch(err.Error()); m != nil {
		return &serverError{m[1] + m[2], err}
	}
	return err
}

func serverCode(err error) string {
	if e, ok := errors.AsType[*serverError](err); ok {
		return e.code
	}
	return ""
}

// A statusError is an answer of the admin API.
type statusError struct {
	status int
	reason string
}

func (e *statusError) Error() string {
	text := fmt.Sprintf("status %d %s", e.status, http.StatusText(e.status))
	if e.reason != "" {
		text += ": " + e.reason
	}
	return text
}

func httpStatus(err error) int {
	if e, ok := errors.AsType[*statusError](err); ok {
		return e.status
	}
	return 0
}

// isMissing reports whether Pulsar says that a resource does not exist. A gateway, or a broker that
// is starting, answers with the same status but without a reason.
func isMissing(err error) bool {
	e, ok := errors.AsType[*statusError](err)
	return ok && e.status == http.StatusNotFound && e.reason != ""
}

func isThrottled(err error) bool {
	return httpStatus(err) == http.StatusTooManyRequests || serverCode(err) == codeThrottled
}

// isNotReady reports whether no broker serves a topic at the moment, as while it moves or after a restart.
func isNotReady(err error) bool {
	return httpStatus(err) == http.StatusServiceUnavailable || serverCode(err) == codeNotReady
}

// A transientError gets the short backoff of transport.ErrThrottled, without naming a rate limit.
type transientError struct{ error }

func (e transientError) Unwrap() []error { return []error{e.error, transport.ErrThrottled} }

// classify marks an error as an outage, unless somebody must change a setting.
func classify(err error) error {
	switch serverCode(err) {
	case codeDenied, codeNoTopic, codeOtherType, "InvalidTopicName", "NotAllowedError", "IncompatibleSchema":
		return err
	}
	switch httpStatus(err) {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return err
	}
	if errors.Is(err, errNotPulsar) || errors.Is(err, errDropsUnread) {
		return err
	}
	return broker.Unavailable(err)
}
