package kafka

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport/internal/broker"
)

// ErrNoGroup is returned by Unbind for a group that has no recorded subscriptions.
var ErrNoGroup = errors.New("kafka: the group has no recorded subscriptions; its name includes the version, as in billing.v1")

// classify marks every error as an outage, except those that need an operator.
func classify(err error) error {
	if err == nil {
		return nil
	}
	if err = withRemedy(err); !needsOperator(err) {
		err = broker.Unavailable(err)
	}
	return fmt.Errorf("kafka: %w", err)
}

// withRemedy names the setting or permission behind an error.
func withRemedy(err error) error {
	var remedy string
	switch {
	case errors.Is(err, io.EOF):
		remedy = "the broker closed the connection; if that persists, check the TLS and SASL settings"
	case errors.Is(err, kerr.InvalidSessionTimeout):
		remedy = "set Config.SessionTimeout between the broker's group.min.session.timeout.ms and group.max.session.timeout.ms"
	case errors.Is(err, kerr.GroupMaxSizeReached):
		remedy = "raise the broker's group.max.size, or run fewer receivers"
	case errors.Is(err, kerr.InconsistentGroupProtocol):
		remedy = "all members of a group need the same Config.DotNetCAP and kgo.Balancers; to share a group with other clients, name it in Config.Groups"
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		remedy = "grant Read on the group, or name an existing one in Config.Groups"
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		remedy = "grant Write on the topic, and before Kafka 2.8 IdempotentWrite on the cluster"
	case errors.Is(err, kerr.CoordinatorNotAvailable):
		remedy = "if that persists, check that offsets.topic.replication.factor brokers are running"
	case errors.Is(err, kerr.InvalidReplicationFactor):
		remedy = "check Config.Replicas and the broker's default.replication.factor"
	case isAny(err, kerr.InvalidConfig, kerr.InvalidPartitions, kerr.PolicyViolation):
		remedy = "check Config.TopicConfigs, Config.Partitions and Config.Replicas"
	case errors.Is(err, kerr.InvalidTopicException):
		remedy = "names that differ only in dots and underscores collide"
	case isAny(err, kerr.NotEnoughReplicas, kerr.NotEnoughReplicasAfterAppend):
		remedy = "fewer replicas are in sync than min.insync.replicas requires"
	case errors.Is(err, kerr.MessageTooLarge):
		remedy = "raise the topic's max.message.bytes or the broker's message.max.bytes to Config.MaxMessageBytes"
	case errors.Is(err, kerr.RecordListTooLarge):
		remedy = "raise the topic's segment.bytes to Config.MaxMessageBytes"
	case errors.Is(err, kerr.InvalidRecord):
		remedy = "a topic with cleanup.policy=compact refuses messages without a key"
	case errors.Is(err, kerr.InvalidTimestamp):
		remedy = "check this host's clock against the topic's message.timestamp.before.max.ms and message.timestamp.after.max.ms"
	default:
		return err
	}
	return fmt.Errorf("%w (%s)", err, remedy)
}

func needsOperator(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return !code.Retriable && !isAny(err, kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.RebalanceInProgress)
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return untrusted || errors.Is(err, kgo.ErrClientClosed)
}

func isRejection(err error) bool {
	return isAny(err, kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTopicException)
}

// isUnknownTopic reports that a topic was deleted, or is too new for the broker that answered.
func isUnknownTopic(err error) bool {
	return isAny(err, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID)
}

func isDenied(err error) bool { return errors.Is(err, kerr.TopicAuthorizationFailed) }

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
