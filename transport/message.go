package transport

import "maps"

// Header names. They match the .NET library CAP, so both can share a broker.
const (
	HeaderID            = "cap-msg-id"
	HeaderTopic         = "cap-msg-name"
	HeaderType          = "cap-msg-type" // Go type name without package
	HeaderSentTime      = "cap-senttime" // RFC 3339, UTC
	HeaderCorrelationID = "cap-corr-id"
	HeaderCorrelation   = "cap-corr-seq"
	HeaderReplyTo       = "cap-callback-name"
	HeaderKey           = "cap-key"
	HeaderGroup         = "cap-msg-group" // ignored on incoming messages
)

// Headers of a message that a handler has published. CAP has none like them.
const (
	HeaderCauseID    = "cap-cause-id"    // the id of the message that was being handled
	HeaderCauseGroup = "cap-cause-group" // the handler's group
)

// The headers of a message that a schedule has published.
const (
	HeaderSchedule      = "cap-schedule"       // the schedule's name
	HeaderScheduledTime = "cap-scheduled-time" // the time of the occurrence; RFC 3339, UTC
	HeaderScheduleZone  = "cap-schedule-zone"  // the IANA name of the schedule's time zone
)

// MaxTopicBytes is the longest topic and group name: the width of the table
// columns and of AMQP short strings.
const MaxTopicBytes = 255

// Message is a message on the wire. It is not safe for concurrent modification.
type Message struct {
	ID      string            // header cap-msg-id
	Topic   string            // header cap-msg-name
	Headers map[string]string // including the two above
	Body    []byte            // encoded by the codec
	// Seq is set only for Send, and only with a key. It grows with each message of that key in the
	// publisher's outbox, so a transport can restore an order that its broker has changed.
	Seq int64
}

// Identity is what Options.MapForeign makes of a message. An empty field changes nothing.
type Identity struct {
	ID    string // by which the inbox detects duplicates
	Topic string // as on the wire, so with Options.TopicNamePrefix
	Key   string // for subscribe.Ordered
}

// Clone returns a deep copy.
func (m *Message) Clone() *Message {
	c := *m
	c.Headers = maps.Clone(m.Headers)
	c.Body = append([]byte(nil), m.Body...)
	return &c
}
