package capotel

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// These come from the semantic conventions.
const (
	schemaURL  = semconv.SchemaURL
	otherError = "_OTHER"

	systemKey         = semconv.MessagingSystemKey
	destinationKey    = semconv.MessagingDestinationNameKey
	operationNameKey  = semconv.MessagingOperationNameKey
	operationTypeKey  = semconv.MessagingOperationTypeKey
	groupKey          = semconv.MessagingConsumerGroupNameKey
	batchCountKey     = semconv.MessagingBatchMessageCountKey
	messageIDKey      = semconv.MessagingMessageIDKey
	bodySizeKey       = semconv.MessagingMessageBodySizeKey
	conversationIDKey = semconv.MessagingMessageConversationIDKey
	serverAddressKey  = semconv.ServerAddressKey
	serverPortKey     = semconv.ServerPortKey
	errorTypeKey      = semconv.ErrorTypeKey
)

// Attributes that the semantic conventions do not define.
const (
	attemptKey    = attribute.Key("gocap.attempt")
	subscriberKey = attribute.Key("gocap.subscriber")
	tenantKey     = attribute.Key("gocap.tenant") // only for spans
	snoozedKey    = attribute.Key("gocap.snoozed")
	boxKey        = attribute.Key("gocap.box")
	stateKey      = attribute.Key("gocap.state")
	checkKey      = attribute.Key("gocap.check")
)

// otherTopic replaces the topics beyond Config.MaxTopics.
const otherTopic = "_other"

// operation is a value of messaging.operation.name and messaging.operation.type.
type operation string

const (
	opCreate  operation = "create"
	opSend    operation = "send"
	opProcess operation = "process"
)

func (o operation) spanKind() trace.SpanKind {
	switch o {
	case opCreate:
		return trace.SpanKindProducer
	case opSend:
		return trace.SpanKindClient
	}
	return trace.SpanKindConsumer
}

// seriesKey identifies a set of attributes. Fields with the zero value are left out.
type seriesKey struct {
	operation               operation
	box                     storage.Box
	topic, group, errorType string
}

// series holds the options for one set of attributes, so that they are not built
// again for every message.
type series struct {
	key        seriesKey
	spanName   string
	span       []trace.SpanStartOption
	attributes metric.MeasurementOption

	messages  atomic.Int64 // published, sent or consumed; see registerCounters
	durations durations
}

// seriesCache limits the number of topics. The other parts of a key come from the
// program, not from messages, and need no limit.
type seriesCache struct {
	common                             []attribute.KeyValue
	server                             []attribute.KeyValue // only for spans
	maxTopics                          int
	operationDuration, processDuration metric.Float64Histogram

	lastProcess atomic.Pointer[series]

	mu     sync.RWMutex
	topics map[string]bool
	series map[seriesKey]*series
}

func (c *seriesCache) get(key seriesKey) *series {
	c.mu.RLock()
	s := c.series[c.limited(key)]
	c.mu.RUnlock()
	if s != nil {
		return s
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	key = c.limited(key)
	key.topic = strings.Clone(key.topic) // it may be part of a message's headers
	if c.series[key] == nil {            // a concurrent call may have built it, and counted in it
		c.topics[key.topic] = true
		c.series[key] = c.build(key)
	}
	return c.series[key]
}

// getProcess is get for a handler. Consecutive messages often share their series.
func (c *seriesCache) getProcess(topic, group string) *series {
	s := c.lastProcess.Load()
	if s == nil || s.key.topic != topic || s.key.group != group {
		s = c.get(seriesKey{operation: opProcess, topic: topic, group: group})
		c.lastProcess.Store(s)
	}
	return s
}

func (c *seriesCache) snapshot() map[seriesKey]*series {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return maps.Clone(c.series)
}

func (c *seriesCache) limited(key seriesKey) seriesKey {
	if len(c.topics) >= c.maxTopics && !c.topics[key.topic] {
		key.topic = otherTopic
	}
	return key
}

func (c *seriesCache) build(key seriesKey) *series {
	topic := validText(key.topic)
	attrs := append(slices.Clone(c.common), destinationKey.String(topic))
	if op := string(key.operation); op != "" {
		attrs = append(attrs, operationNameKey.String(op), operationTypeKey.String(op))
	}
	if key.box != 0 {
		attrs = append(attrs, boxKey.String(key.box.String()))
	}
	if key.group != "" {
		attrs = append(attrs, groupKey.String(key.group))
	}
	if key.errorType != "" {
		attrs = append(attrs, errorTypeKey.String(key.errorType))
	}
	name := string(key.operation)
	if topic != otherTopic {
		name += " " + topic
	}
	histogram := c.operationDuration
	if key.operation == opProcess {
		histogram = c.processDuration
	}
	set := metric.WithAttributes(attrs...)
	return &series{
		key:        key,
		spanName:   name,
		span:       []trace.SpanStartOption{trace.WithSpanKind(key.operation.spanKind()), trace.WithAttributes(slices.Concat(c.server, attrs)...)},
		attributes: set,
		durations:  durations{histogram: histogram, options: []metric.RecordOption{set}},
	}
}

// validText cleans text that comes from a message. Exporters reject a whole batch for
// one invalid UTF-8 string.
func validText(s string) string { return storage.CleanError(s) }

// errorType returns one of a fixed set of values for error.type, or "" for nil.
func errorType(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, attempt.ErrPanic):
		return "panic"
	case attempt.IsReject(err), errors.Is(err, transport.ErrRejected), errors.Is(err, transport.ErrPermanent):
		return "rejected"
	case errors.Is(err, transport.ErrUnavailable):
		return "unavailable"
	case errors.Is(err, transport.ErrUnroutable):
		return "unroutable"
	case errors.Is(err, transport.ErrBusy):
		return "busy"
	case errors.Is(err, cap.ErrDuplicate):
		return "duplicate"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case errors.Is(err, context.Canceled):
		return "canceled"
	}
	return otherError
}
