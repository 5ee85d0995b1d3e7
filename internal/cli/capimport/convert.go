package capimport

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	headerException = "cap-exception"
	headerDelay     = "cap-delaytime" // with it, the sent time is the due time
	sentTimeLayout  = "01/02/2006 15:04:05"
)

// message is a row of CAP as one or more of ours.
type message struct {
	row     int64
	note    string // the same for any subscriptions
	recs    []*storage.Record
	state   storage.State
	outcome storage.Outcome // without an ID; zero if the row only waits
}

func (c Config) convert(box storage.Box, r row) (m message, err error) {
	headers, body, err := parseContent(r.content)
	if err != nil {
		return m, err
	}
	reason := headers[headerException]
	delete(headers, headerException)
	delete(headers, transport.HeaderGroup)
	rec := storage.Record{
		Version: cmp.Or(r.version, "v1"), Topic: r.name, MessageID: ids.Short(headers[transport.HeaderID]), Headers: wire.EncodeHeaders(headers), Body: body,
		ID: ids.Derived("dotnet-cap", box.String(), strconv.FormatInt(r.id, 10), r.name, r.added),
	}
	if err := transport.CheckTopic(r.name); err != nil {
		return m, err
	}
	m.row = r.id
	m.note = rec.ID.String()
	// CAP stores a delayed message as Scheduled, and changes that only after the commit.
	if due, err := time.Parse(sentTimeLayout, headers[transport.HeaderSentTime]); err == nil &&
		box == storage.Outbox && r.state == "Scheduled" && headers[headerDelay] != "" {
		r.state = "Delayed"
		r.expires = due.Format(time.DateTime)
	}
	failure := lasterror.Plain.Encode(cmp.Or(reason, "failed in .NET CAP"))
	m.state = storage.StateScheduled
	switch {
	case r.state == "Succeeded":
		m.state = storage.StateSucceeded
		m.outcome = storage.Outcome{Kind: storage.Succeed, After: c.Retention}
	case r.state == "Failed" && r.retries >= c.FailedRetryCount:
		m.state = storage.StateFailed
		m.outcome = storage.Outcome{Kind: storage.Fail, Attempt: r.retries, After: engine.Policy{}.FailedRetention(), Error: failure}
	case r.state == "Failed":
		m.state = storage.StateRetrying
		m.outcome = storage.Outcome{Kind: storage.Retry, Attempt: r.retries, Error: failure}
	case box == storage.Outbox && (r.state == "Delayed" || r.state == "Queued") && r.expires != "":
		m.state = storage.StateDelayed
		if rec.DueAt, err = time.ParseInLocation(time.DateTime, r.expires, c.Zone); err != nil {
			return m, fmt.Errorf("its due time: %w", err)
		}
	case r.state != "Scheduled":
		return m, fmt.Errorf("its state %.50q is unknown, or lacks a due time", r.state)
	}
	if box == storage.Outbox {
		m.recs = []*storage.Record{&rec}
		return m, nil
	}
	m.recs, err = c.inboxRecords(rec, r.group, headers, m.state)
	return m, err
}

// inboxRecords returns a copy of rec for each subscription that takes it. group is that of .NET CAP's row.
func (c Config) inboxRecords(rec storage.Record, group string, headers map[string]string, state storage.State) (recs []*storage.Record, _ error) {
	rec.Group = strings.TrimSuffix(group, "."+rec.Version)
	rec.Key = ids.Short(headers[transport.HeaderKey])
	if rec.Group == "" {
		return nil, errors.New("it has no group")
	}
	for _, name := range c.subscribers(rec.Group, rec.Topic) {
		own := rec
		own.Subscriber = name
		own.ID = ids.Derived(rec.ID.String(), name)
		if state == storage.StateSucceeded {
			headers[wire.HeaderImportedMark] = own.ID.String()
			own.Headers = wire.EncodeHeaders(headers)
		}
		recs = append(recs, &own)
	}
	return recs, nil
}

// subscribers names the subscriptions that take a topic in a group. The default name is the topic.
func (c Config) subscribers(group, topic string) (names []string) {
	if c.TopicPrefix != "" {
		topic = strings.TrimPrefix(topic, c.TopicPrefix+".")
	}
	for _, s := range c.Subscriptions {
		if s.Group == group && transport.Match(s.Topic, topic) {
			names = append(names, cmp.Or(s.Name, s.Topic))
		}
	}
	if names == nil {
		return []string{topic}
	}
	return names
}

// parseContent returns the headers, without those that are null, and the body as it is on the wire.
func parseContent(content string) (headers map[string]string, body []byte, err error) {
	var stored struct {
		Headers map[string]*string
		Value   json.RawMessage
	}
	if json.Unmarshal([]byte(content), &stored) != nil {
		return nil, nil, errors.New(`its content is not JSON of the form {"Headers":{…},"Value":…}`)
	}
	headers = map[string]string{}
	for name, value := range stored.Headers {
		if value != nil {
			headers[name] = *value
		}
	}
	if headers[transport.HeaderID] == "" {
		return nil, nil, errors.New("it has no header " + transport.HeaderID)
	}
	if len(stored.Value) == 0 || string(stored.Value) == "null" {
		return headers, []byte{}, nil
	}
	// CAP keeps a body that it could not decode as a data URI.
	var text string
	if headers[headerException] != "" && json.Unmarshal(stored.Value, &text) == nil {
		for _, typeName := range []string{headers[transport.HeaderType], "UnknownType"} {
			if encoded, ok := strings.CutPrefix(text, "data:"+typeName+";base64,"); ok {
				if body, err := base64.StdEncoding.DecodeString(encoded); err == nil {
					return headers, body, nil
				}
			}
		}
	}
	return headers, stored.Value, nil
}
