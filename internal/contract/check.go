package contract

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/msgtype"
	"github.com/capbus/gocap/transport"
)

// Kind is a class of findings.
type Kind string

// The kinds.
const (
	Unwritten   Kind = "never-written"
	Mismatch    Kind = "wrong-type"
	NoPublisher Kind = "no-publisher"
	NotChecked  Kind = "not-checked"
)

// Finding is a result of Check. Reader and Writer are paths of files.
type Finding struct {
	Kind   Kind   `json:"kind"`
	Topic  string `json:"topic"`
	Field  string `json:"field,omitempty"`
	Reader string `json:"reader"`
	Writer string `json:"writer,omitempty"`
	Detail string `json:"detail"`
}

// Breaks reports whether a handler would get wrong data, or fail.
func (f Finding) Breaks() bool { return f.Kind == Unwritten || f.Kind == Mismatch }

func (f Finding) String() string {
	from := ""
	if f.Writer != "" {
		from = " from " + f.Writer
	}
	return fmt.Sprintf("%s: %s reads %s%s: %s", strings.ReplaceAll(string(f.Kind), "-", " "), f.Reader, place(f.Topic, f.Field), from, f.Detail)
}

func place(topic, field string) string {
	if field == "" {
		return fmt.Sprintf("topic %q", topic)
	}
	return fmt.Sprintf("field %s of topic %q", field, topic)
}

func (c *Contract) withAction(action string) []message {
	return slices.DeleteFunc(slices.Clone(c.messages), func(m message) bool { return m.action != action })
}

// reaches reports whether a sent message is for a receiving one.
func (m message) reaches(r message) bool {
	return transport.Match(r.Topic, m.Topic) && (m.Envelope == msgtype.SagaResult) == (r.Envelope == msgtype.SagaResult)
}

// Check compares what the services of these files read with what they write.
func Check(paths ...string) (findings []Finding, err error) {
	if len(paths) == 0 {
		return nil, errors.New("no contract files are given")
	}
	all := make([]*Contract, len(paths))
	for i, path := range paths {
		if all[i], err = Read(path); err != nil {
			return nil, err
		}
	}
	return check(all), nil
}

func check(all []*Contract) (findings []Finding) {
	for _, reader := range all {
		for _, r := range reader.withAction(actionReceive) {
			findings = append(findings, checkReader(all, reader.path, r)...)
		}
	}
	return findings
}

func checkReader(all []*Contract, path string, r message) (findings []Finding) {
	var others []string
	writers := 0
	unwritten := map[string]int{} // by field
	for _, writer := range all {
		for _, w := range writer.withAction(actionSend) {
			if !w.reaches(r) {
				others = append(others, w.Topic)
				continue
			}
			writers++
			for _, d := range differences(w, r) {
				findings = append(findings, Finding{d.kind, w.Topic, d.field, path, writer.path, d.detail})
				if d.kind == Unwritten {
					unwritten[d.field]++
				}
			}
		}
	}
	if writers == 0 {
		detail := "no file publishes it" + suggestion(r.Topic, others, max(2, len(r.Topic)/3))
		if r.Envelope == msgtype.SagaResult {
			detail = "no file has a saga.ParticipantWithResult for it"
		}
		return []Finding{{Kind: NoPublisher, Topic: r.Topic, Reader: path, Detail: detail}}
	}
	// The struct of a pattern may have the fields of all its topics.
	return slices.DeleteFunc(findings, func(f Finding) bool {
		return f.Kind == Unwritten && transport.IsPattern(r.Topic) && unwritten[f.Field] < writers
	})
}

func differences(w, r message) []difference {
	c := comparison{naming: r.Naming}
	opened := w.Envelope == msgtype.CloudEvent && r.Envelope == "" && !r.Payload.takesEvent()
	if w.Envelope == r.Envelope || opened {
		c.compare("", w.Payload, r.Payload)
	} else {
		c.add(NotChecked, "", fmt.Sprintf("because of the envelope of a %s", cmp.Or(w.Envelope, r.Envelope)))
	}
	return c.found
}

// takesEvent reports whether a handler's type may get a structured CloudEvent itself, instead of its data.
func (s *schema) takesEvent() bool {
	for name := range s.Properties {
		if strings.EqualFold(name, "data") || strings.EqualFold(name, "specversion") {
			return true
		}
	}
	return s.Values != nil
}

// Breaks describes the changes since an earlier contract that can break a reader of the service's messages.
func (c *Contract) Breaks(earlier *Contract) (breaks []string) {
	before := earlier.withAction(actionSend)
	now := c.withAction(actionSend)
	for _, old := range before {
		if !slices.ContainsFunc(now, old.reaches) {
			breaks = append(breaks, place(old.Topic, "")+" is no longer published")
		}
	}
	for _, m := range now {
		var candidates [][]difference // a topic may have had several types
		for _, old := range before {
			if m.reaches(old) {
				candidates = append(candidates, changes(m, old))
			}
		}
		if len(candidates) == 0 {
			continue
		}
		for _, d := range slices.MinFunc(candidates, func(a, b []difference) int { return len(a) - len(b) }) {
			verb := map[Kind]string{Unwritten: "was removed or renamed", Mismatch: "has changed", NotChecked: "has changed, and cannot be compared"}[d.kind]
			breaks = append(breaks, fmt.Sprintf("%s %s: %s", place(m.Topic, d.field), verb, d.detail))
		}
	}
	return breaks
}

func changes(m, old message) []difference {
	c := comparison{anyReader: true}
	if m.Envelope != old.Envelope {
		c.add(Mismatch, "", "it has another envelope")
	}
	c.compare("", m.Payload, old.Payload)
	return c.found
}
