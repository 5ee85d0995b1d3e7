package contract

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/transport"
)

// Kind is a class of findings.
type Kind string

// The kinds.
const (
	Unwritten   Kind = "never-written"
	Mismatch    Kind = "wrong-type"
	AlwaysEmpty Kind = "always-empty" // an optional field that no publisher writes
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
	var unfilled []Finding
	byTopic := map[string][]*comparison{}
	for _, writer := range all {
		for _, w := range writer.withAction(actionSend) {
			if !w.reaches(r) {
				others = append(others, w.Topic)
				continue
			}
			c := compareMessages(w, r)
			byTopic[w.Topic] = append(byTopic[w.Topic], c)
			for _, d := range c.found {
				findings = append(findings, Finding{d.kind, w.Topic, d.field, path, writer.path, d.detail})
			}
			for _, d := range c.unfilled {
				unfilled = append(unfilled, Finding{Kind: d.kind, Topic: r.Topic, Field: d.field, Reader: path, Detail: d.detail})
			}
		}
	}
	if len(byTopic) == 0 {
		detail := "no file publishes it" + suggestion(r.Topic, others, max(2, len(r.Topic)/3))
		if r.Envelope == msgtype.SagaResult {
			detail = "no file has a saga.ParticipantWithResult for it"
		}
		return []Finding{{Kind: NoPublisher, Topic: r.Topic, Reader: path, Detail: detail}}
	}
	findings = append(findings, writtenByNone(unfilled, byTopic)...)
	// The struct of a pattern may have the fields of all its topics.
	return slices.DeleteFunc(findings, func(f Finding) bool {
		return f.Kind == Unwritten && belongsToAnotherTopic(f, byTopic)
	})
}

// writtenByNone returns one finding for each field that no publisher may write.
func writtenByNone(unfilled []Finding, byTopic map[string][]*comparison) (findings []Finding) {
	all := slices.Concat(slices.Collect(maps.Values(byTopic))...)
	for _, f := range unfilled {
		isWritten := slices.ContainsFunc(all, func(c *comparison) bool { return c.mayWrite(f.Field) })
		isListed := slices.ContainsFunc(findings, func(listed Finding) bool { return listed.Field == f.Field })
		if !isWritten && !isListed {
			findings = append(findings, f)
		}
	}
	return findings
}

// belongsToAnotherTopic is false if the publishers of the finding's own topic disagree about its field.
func belongsToAnotherTopic(f Finding, byTopic map[string][]*comparison) bool {
	mayWrite := func(c *comparison) bool { return c.mayWrite(f.Field) }
	for _, comparisons := range byTopic {
		if slices.ContainsFunc(comparisons, mayWrite) {
			return !slices.ContainsFunc(byTopic[f.Topic], mayWrite)
		}
	}
	return false
}

func compareMessages(w, r message) *comparison {
	c := &comparison{naming: r.Naming}
	opened := w.Envelope == msgtype.CloudEvent && r.Envelope == "" && !r.Payload.takesEvent()
	if w.Envelope == r.Envelope || opened {
		c.compare("", w.Payload, r.Payload)
	} else {
		c.add(NotChecked, "", fmt.Sprintf("because of the envelope of a %s", cmp.Or(w.Envelope, r.Envelope)))
	}
	return c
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
	// A topic may have several types. Each old one needs a successor, and each new one must fit an old one.
	for _, old := range before {
		if !slices.ContainsFunc(now, old.reaches) {
			breaks = append(breaks, place(old.Topic, "")+" is no longer published")
		}
		breaks = append(breaks, fewestBreaks(old, now, func(m message) []difference { return changes(m, old) })...)
	}
	for _, m := range now {
		breaks = append(breaks, fewestBreaks(m, before, func(old message) []difference { return changes(m, old) })...)
	}
	slices.Sort(breaks)
	return slices.Compact(breaks)
}

// fewestBreaks describes the differences from the most similar of the others that have m's topic.
func fewestBreaks(m message, others []message, compare func(other message) []difference) (breaks []string) {
	var candidates [][]difference
	for _, other := range others {
		if m.reaches(other) {
			candidates = append(candidates, compare(other))
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	for _, d := range slices.MinFunc(candidates, func(a, b []difference) int { return len(a) - len(b) }) {
		verb := map[Kind]string{Unwritten: "was removed or renamed", Mismatch: "has changed", NotChecked: "has changed, and cannot be compared"}[d.kind]
		breaks = append(breaks, fmt.Sprintf("%s %s: %s", place(m.Topic, d.field), verb, d.detail))
	}
	return breaks
}

// Unchecked describes the published parts in which Breaks cannot see a change.
func (c *Contract) Unchecked() (parts []string) {
	for _, m := range c.withAction(actionSend) {
		for _, d := range compareMessages(m, m).found {
			parts = append(parts, place(m.Topic, d.field)+" is not checked, "+d.detail)
		}
	}
	return parts
}

func changes(m, old message) []difference {
	c := comparison{anyReader: true}
	if m.Envelope != old.Envelope {
		c.add(Mismatch, "", "it has another envelope")
	}
	if m.Payload.Unchecked != "" && m.Name != old.Name {
		c.add(NotChecked, "", fmt.Sprintf("its type is %q instead of %q", m.Name, old.Name))
	}
	c.compare("", m.Payload, old.Payload)
	return c.found
}
