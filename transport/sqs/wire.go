package sqs

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// maxMessageBytes limits a message, and also a batch, with the attributes.
	maxMessageBytes = 256 << 10
	// maxQueueBytes is the default limit of a queue. It leaves room for the envelope and its escapes.
	maxQueueBytes = 1 << 20
	// maxRawAttributes is the most that a subscription with raw delivery does not discard.
	maxRawAttributes = 10
	// maxCAPAttributes applies to CAP's layout, which always has the envelope.
	maxCAPAttributes = 100
	attributeType    = "String"

	attributeHeaders = "gocap-headers" // a JSON object of the headers that are not attributes
	attributeBody    = "gocap-body"    // how the body is written, unless it is text
	bodyBase64       = "base64"
	bodyEmpty        = "empty"
)

var (
	attributeName = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*$`)
	reservedName  = regexp.MustCompile(`^(?i:aws\.|amazon\.)|^(` + attributeHeaders + `|` + attributeBody + `)$`)
)

// content is a message as SNS and SQS carry it.
type content struct {
	text       string
	attributes map[string]string
}

func (c content) size() int {
	return len(c.text) + broker.HeaderBytes(c.attributes, len(attributeType))
}

// Validate implements transport.Validator.
func (t *Transport) Validate(m *transport.Message) error {
	_, err := t.encode(m)
	return err
}

// encode returns an error if AWS can never accept the message.
func (t *Transport) encode(m *transport.Message) (content, error) {
	if err := transport.CheckTopic(m.Topic); err != nil {
		return content{}, err
	}
	if err := t.checkName("topic", m.Topic, maxTopicName); err != nil {
		return content{}, err
	}
	limit := maxRawAttributes
	if t.cfg.DotNetCAP {
		limit = maxCAPAttributes
	}
	c := content{string(m.Body), encodeHeaders(broker.Headers(m), limit-2)} // two are the transport's own
	if c.text == "" {
		c.text = "-"
		c.attributes[attributeBody] = bodyEmpty
	} else if !isText(c.text) {
		c.text = base64.StdEncoding.EncodeToString(m.Body)
		c.attributes[attributeBody] = bodyBase64
	}
	if size := c.size(); size > maxMessageBytes {
		return content{}, fmt.Errorf("message has %d bytes with its headers, and with a binary body in base64; SNS allows %d", size, maxMessageBytes)
	}
	return c, nil
}

// encodeHeaders makes attributes of up to limit headers, and one more of the rest. Those of a schedule,
// of the cause, of a replay and of the publisher come last, so that they never displace one that a filter policy or another consumer reads.
func encodeHeaders(headers map[string]string, limit int) map[string]string {
	attributes, rest := map[string]string{}, maps.Clone(headers)
	last := []string{transport.HeaderScheduledTime, transport.HeaderSchedule, transport.HeaderCauseID, transport.HeaderCauseGroup, wire.HeaderReplayFor, wire.HeaderPublisher}
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(headers)), func(name string) bool { return slices.Contains(last, name) })
	for _, name := range slices.Concat([]string{transport.HeaderID, transport.HeaderTopic}, others, last) {
		if len(attributes) < limit && len(name) <= 256 && attributeName.MatchString(name) && !reservedName.MatchString(name) && isText(headers[name]) {
			attributes[name] = headers[name]
			delete(rest, name)
		}
	}
	if len(rest) > 0 {
		attributes[attributeHeaders] = strings.NewReplacer("\ufffe", `\ufffe`, "\uffff", `\uffff`).Replace(string(wire.EncodeHeaders(rest)))
	}
	return attributes
}

// isText reports whether s is not blank and has only the characters of XML, as SQS requires.
func isText(s string) bool {
	return strings.TrimSpace(s) != "" && utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool {
		return r < ' ' && r != '\t' && r != '\n' && r != '\r' || r == 0xfffe || r == 0xffff
	})
}

// envelope is what SNS puts around a message, unless the subscription has raw delivery.
type envelope struct {
	Type              string  `json:"Type"`
	MessageID         string  `json:"MessageId"`
	TopicARN          string  `json:"TopicArn"`
	Message           *string `json:"Message"`
	MessageAttributes map[string]struct {
		Type  string          `json:"Type"`
		Value json.RawMessage `json:"Value"`
	} `json:"MessageAttributes"`
}

// decode reads a message with or without an envelope. One that does not name its topic gets
// the result of topicOf for origin, its SNS topic, which is empty without an envelope.
func decode(m types.Message, topicOf func(arn string) string) (_ *transport.Message, origin string) {
	c, id := content{aws.ToString(m.Body), map[string]string{}}, aws.ToString(m.MessageId)
	for name, a := range m.MessageAttributes {
		c.attributes[name] = aws.ToString(a.StringValue) + string(a.BinaryValue)
	}
	var e envelope
	// A raw message of gocap may have an envelope as its body.
	if c.attributes[transport.HeaderTopic] == "" && c.attributes[attributeHeaders] == "" && json.Unmarshal([]byte(c.text), &e) == nil &&
		e.Type == "Notification" && strings.HasPrefix(e.TopicARN, "arn:") && e.Message != nil {
		c.text = *e.Message
		origin = e.TopicARN
		if e.MessageID != "" {
			id = e.MessageID // SNS may deliver one message as several
		}
		for name, a := range e.MessageAttributes {
			c.attributes[name] = attributeValue(a.Type, a.Value)
		}
	}
	headers, body := c.unescape()
	topic := headers[transport.HeaderTopic]
	if topic == "" {
		topic = topicOf(origin)
	}
	return broker.Incoming(topic, headers, body, func() string { return id }), origin
}

// incoming also marks a message that has come through another SNS topic than its headers name.
func (r *reader) incoming(raw types.Message) *transport.Message {
	m, origin := decode(raw, r.topicOf)
	if origin != "" && !strings.HasSuffix(origin, ":"+r.topicName(m.Topic)) {
		wire.MarkArrival(m.Headers, r.topicOf(origin))
	}
	return m
}

func attributeValue(kind string, value json.RawMessage) string {
	var binary []byte
	if strings.HasPrefix(kind, "Binary") && json.Unmarshal(value, &binary) == nil {
		return string(binary)
	}
	var text string
	if json.Unmarshal(value, &text) != nil {
		return string(value)
	}
	return text
}

// unescape reverses encode. It leaves what it cannot read as it is.
func (c content) unescape() (headers map[string]string, body []byte) {
	headers = c.attributes
	body = []byte(c.text)
	switch headers[attributeBody] {
	case bodyEmpty:
		body = nil
		delete(headers, attributeBody)
	case bodyBase64:
		if decoded, err := base64.StdEncoding.DecodeString(c.text); err == nil {
			body = decoded
			delete(headers, attributeBody)
		}
	}
	if packed, ok := headers[attributeHeaders]; ok {
		var rest map[string]string
		if json.Unmarshal([]byte(packed), &rest) == nil {
			delete(headers, attributeHeaders)
			maps.Copy(headers, rest)
		}
	}
	return headers, body
}
