package identity

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/internal/diag/clip"
	"github.com/capbus/gocap/internal/diag/safeerr"
	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// IsForeign reports a message that neither a bus nor .NET CAP has published. Transports add the id
// and topic headers to every message, so those do not show it.
func IsForeign(headers map[string]string) bool { return headers[transport.HeaderSentTime] == "" }

// Identify returns a message with the id, topic and key under which it is handled. It does not
// change m, which may be identified again. After an error the message is to be kept as failed.
func (r *Resolver) Identify(m *transport.Message) (*transport.Message, error) {
	if r.isListedCopy(m) {
		m = asForeign(m)
	}
	if !IsForeign(m.Headers) {
		r.Unmapped.check(m)
		return m, nil
	}
	identity, err := r.mapForeign(m)
	r.Unmapped.record(m.Topic, identity.Topic)
	id := identity.ID
	if id == "" {
		id = r.eventID(m) // the header keeps the sender's id, which a reply has to name
	}
	if id == "" && identity == (transport.Identity{}) {
		return m, err
	}
	mapped := &transport.Message{ID: cmp.Or(id, m.ID), Topic: cmp.Or(identity.Topic, m.Topic), Headers: map[string]string{}, Body: m.Body}
	maps.Copy(mapped.Headers, m.Headers)
	for name, value := range map[string]string{transport.HeaderID: identity.ID, transport.HeaderTopic: identity.Topic, transport.HeaderKey: identity.Key} {
		if value != "" {
			mapped.Headers[name] = value
		}
	}
	recordheader.Rebind(m.Headers, mapped.Headers)
	return mapped, err
}

func (r *Resolver) mapForeign(m *transport.Message) (identity transport.Identity, err error) {
	if r.MapForeign == nil {
		return identity, nil
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
		if err != nil {
			_, err = safeerr.Error(err)
			identity = transport.Identity{}
			err = fmt.Errorf("hook Options.MapForeign: %w", clip.Error(err))
		}
	}()
	if identity, err = r.MapForeign(m.Clone()); err == nil && identity.Topic != "" {
		err = transport.CheckTopic(identity.Topic)
	}
	return identity, err
}

// TopicOf implements transport.Source.TopicOf.
func (r *Resolver) TopicOf(m *transport.Message) string {
	m, err := r.Identify(m)
	if err != nil {
		return ""
	}
	return m.Topic
}

// eventID returns the source and id of a CloudEvent, with a space between, or "" for other messages.
func (r *Resolver) eventID(m *transport.Message) string {
	event, ok := cloudevent.Read(m)
	if !ok && wire.IsGzip(m.Body) && strings.HasPrefix(m.Headers["content-type"], "application/cloudevents") {
		if content, err := wire.Gunzip(m.Body, r.MaxBodySize); err == nil {
			event, ok = cloudevent.Read(&transport.Message{Body: content})
		}
	}
	if !ok {
		return ""
	}
	return strings.ReplaceAll(event.Source, " ", "%20") + " " + event.ID
}
