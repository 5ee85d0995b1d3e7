package nats

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// Error codes of the JetStream API.
const (
	codeAccountFull         = 10002
	codeNoPeers             = 10005
	codeServerFull          = 10023
	codeMaxConsumers        = 10026
	codeMaxStreams          = 10027
	codeNoStorage           = 10047
	codeStreamFailed        = 10051
	codeInvalidStream       = 10052
	codeMessageTooLarge     = 10054
	codeSubjectOverlap      = 10065
	codeWrongRevision       = 10071
	codeReplicasUnsupported = 10074
	codeStoreFailed         = 10077
	codeHeadersTooLarge     = 10097
	codeMaxBytesRequired    = 10113
	codeNoTier              = 10120
	codeMaxAckPending       = 10121
	codeMaxStreamBytes      = 10122
	codeConcurrentRevision  = 10164
	codeTooManyRequests     = 10167
)

// remedy names the setting behind an error, or returns "".
func remedy(err error) string {
	switch {
	case hasCode(err, codeMaxBytesRequired):
		return "the account has max_bytes_required, so set Config.MaxBytes"
	case hasCode(err, codeSubjectOverlap):
		return "to use the stream that has these subjects, name it in Config.Stream"
	case hasCode(err, codeMaxStreamBytes):
		return "lower Config.MaxBytes, or raise the account's disk_max_stream_bytes"
	case hasCode(err, codeNoStorage):
		return "lower Config.MaxBytes, or raise the account's max_file, which counts each replica, or the server's max_file_store"
	case hasCode(err, codeMaxStreams):
		return "raise the account's max_streams; each bus version needs two"
	case hasCode(err, codeMaxConsumers):
		return "raise max_consumers of the account or the stream"
	case hasCode(err, codeMaxAckPending):
		return "raise max_ack_pending"
	case hasCode(err, codeNoTier):
		return "set Config.Replicas to a number for which the account has limits"
	case errors.Is(err, natsgo.ErrPermissionViolation):
		return "grant the permissions that docs/nats.md lists"
	case errors.Is(err, natsgo.ErrMaxSubscriptionsExceeded):
		return "raise max_subscriptions; a transport needs two, and one for each group"
	}
	return ""
}

// setupError is an error that only an operator can fix.
type setupError struct{ error }

func (e setupError) Unwrap() error { return e.error }

// classify marks every error as an outage, except those that need an operator.
func classify(err error) error {
	if err == nil {
		return nil
	}
	if text := remedy(err); text != "" {
		return fmt.Errorf("nats: %w; %s", err, text)
	}
	_, setup := errors.AsType[setupError](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	for _, target := range []error{
		natsgo.ErrAuthorization, natsgo.ErrAuthExpired, natsgo.ErrSecureConnWanted,
		jetstream.ErrJetStreamNotEnabled, jetstream.ErrJetStreamNotEnabledForAccount,
	} {
		setup = setup || errors.Is(err, target)
	}
	if !setup && !untrusted && !hasCode(err, codeInvalidStream, codeReplicasUnsupported) {
		err = broker.Unavailable(err)
	}
	return fmt.Errorf("nats: %w", err)
}

func hasCode(err error, codes ...jetstream.ErrorCode) bool {
	api, ok := errors.AsType[*jetstream.APIError](err)
	return ok && slices.Contains(codes, api.ErrorCode)
}

// isConflict reports whether another client has changed a key first.
func isConflict(err error) bool { return hasCode(err, codeWrongRevision, codeConcurrentRevision) }
