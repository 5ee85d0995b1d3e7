package transport

import "context"

// Validator is an optional interface for limits that Traits cannot express. Publish calls
// it inside the caller's transaction, so it must not use the network.
type Validator interface {
	// Validate returns an error if the broker can never accept the message.
	Validate(m *Message) error
}

// Verifier is an optional interface that lets Start refuse a configuration or a server,
// even on a bus without subscriptions.
type Verifier interface {
	// Verify returns an error if the transport cannot work. ErrUnavailable is not fatal:
	// the bus calls Verify again before it sends.
	Verify(ctx context.Context) error
}

// SourceVerifier is an optional interface of a Declarer. A bus verifies all its sources before it
// declares the first, so that a refused start leaves no queue that collects messages.
type SourceVerifier interface {
	// VerifySource makes those checks of Declare that need no queue. ErrUnavailable is not fatal.
	VerifySource(ctx context.Context, src Source) error
}

// Auditor is an optional interface that adds the broker's durability to Health.
type Auditor interface {
	// Audit inspects the broker. It also returns earlier losses while the broker is down.
	Audit(ctx context.Context) Findings
}

// Finisher is an optional interface for a transport that finds some losses only after a send.
type Finisher interface {
	// Finish makes the checks that are outstanding, and logs their results. Stop calls it after the
	// last send, and ends ctx shortly before its own deadline. The transport stays usable.
	Finish(ctx context.Context)
}

// Findings is the result of an audit, as sentences for an operator.
type Findings struct {
	// Risks are settings that can lose messages. They become Health.Notes.
	Risks []string
	// Losses describe messages that the broker has dropped. They become Health.Reasons.
	Losses []string
	// Settings are those of the Risks that describe the broker's configuration, and not something
	// that is going wrong now. They become Health.Settings.
	Settings []string
	// Details says how some of the Settings are logged, by their text.
	Details map[string]Setting
	// Progress are those of the Risks that describe a planned change. They are logged at the level Info.
	Progress []string
}

// Setting says how a bus logs one of Findings.Settings. By default, each text is a warning of its own.
type Setting struct {
	// Name is equal for the texts that describe the same setting of different topics or queues. Only the first is logged.
	Name string
	// Accepted means that the transport's configuration allows the risk, as with AllowLoss. It is logged at the level Info.
	Accepted bool
}
