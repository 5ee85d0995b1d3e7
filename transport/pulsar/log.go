package pulsar

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	pulsarlog "github.com/apache/pulsar-client-go/pulsar/log"

	"github.com/capbus/gocap/transport/internal/broker"
)

// The client reports these events only in its log.
const (
	logConsumerClosed = "Broker notification of Closed consumer"
	logDiscarded      = "Discarding corrupted message"
)

// lastProblem is what the client has last logged about a connection. The errors that it returns
// say only "connection error", whether a certificate or a token was refused.
type lastProblem struct {
	mu   sync.Mutex
	text string
	at   time.Time
}

func (p *lastProblem) set(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.text = text
	p.at = time.Now()
}

// explain adds a recent problem to an error that has no reason from a broker.
func (p *lastProblem) explain(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil || serverCode(err) != "" || time.Since(p.at) > 2*broker.Timeout {
		return err
	}
	return fmt.Errorf("%w (the client reported: %s)", err, p.text)
}

// clientLog is the client's logger. It drops most fields and the lower levels, which can contain
// headers and bodies.
type clientLog struct {
	logger  *slog.Logger
	auditor *broker.Auditor
	last    *lastProblem
	dropped func() // is called when a broker has closed a consumer

	topic        string
	ofConnection bool
	cause        error
}

func (l clientLog) SubLogger(fields pulsarlog.Fields) pulsarlog.Logger {
	if topic, ok := fields["topic"].(string); ok {
		l.topic = topic
	}
	l.ofConnection = l.ofConnection || fields["remote_addr"] != nil
	return l
}

func (l clientLog) WithError(err error) pulsarlog.Entry {
	l.cause = err
	return l
}

func (l clientLog) WithFields(pulsarlog.Fields) pulsarlog.Entry { return l }
func (l clientLog) WithField(string, any) pulsarlog.Entry       { return l }

func (clientLog) Debug(...any)          {}
func (clientLog) Debugf(string, ...any) {}
func (clientLog) Info(...any)           {}

// Infof passes on the first sign of a dropped consumer. The consumer itself may not notice for
// minutes, while it waits for answers to its acknowledgements that never come.
func (l clientLog) Infof(format string, _ ...any) {
	if strings.HasPrefix(format, logConsumerClosed) {
		l.dropped()
	}
}

// The client warns at each attempt to connect, and Health already reports an outage.
func (l clientLog) Warn(args ...any)                  { l.log(slog.LevelDebug, fmt.Sprint(args...)) }
func (l clientLog) Warnf(format string, args ...any)  { l.Warn(fmt.Sprintf(format, args...)) }
func (l clientLog) Error(args ...any)                 { l.log(slog.LevelWarn, fmt.Sprint(args...)) }
func (l clientLog) Errorf(format string, args ...any) { l.Error(fmt.Sprintf(format, args...)) }

func (l clientLog) log(level slog.Level, text string) {
	ctx := context.Background() //nolint:forbidigo // the client passes none
	if l.cause != nil {
		text += ": " + l.cause.Error()
	}
	if strings.Contains(text, "closing or closed") { // its goroutines race with a normal Close
		level = slog.LevelDebug
	}
	if l.ofConnection {
		l.last.set(text)
	}
	if strings.HasPrefix(text, logDiscarded) { // it has acknowledged the message
		l.auditor.Lost(ctx, "the Pulsar client discarded a message of %s that it could not decode", l.topic)
	}
	l.logger.LogAttrs(ctx, level, "the Pulsar client reports a problem", slog.String("detail", text), slog.String("topic", l.topic))
}
