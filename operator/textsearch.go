package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator/internal/textmatch"
	"github.com/capbus/gocap/storage"
)

// Search is what Services.Search looks for.
type Search struct {
	// Text is an identifier, a part of an error text, or whole words or numbers of a body. In a
	// body, case, escapes, Unicode composition and white space around JSON's punctuation are ignored.
	Text string
	// After is Matches.Next of an earlier search for the text. Only older messages are searched.
	After string
	// AddedFrom and AddedBefore limit the scans, as in Filter. Ids, timers and names are found regardless of them.
	AddedFrom, AddedBefore time.Time
	// States limits the scans of headers and bodies. Defaults to all states.
	States []State
	// Duration is how long to go on with older messages while few match. Defaults to one bounded
	// scan of each box.
	Duration time.Duration
	// HideBody, if set, reports the messages whose bodies must not be searched. It gets them with
	// their content. Fewer messages are then covered in the same time.
	HideBody func(*Message) bool
}

// Field is the part of a message in which a search found its text.
type Field string

// The fields.
const (
	FieldID     Field = "id"     // message id or row id
	FieldHeader Field = "header" // a header's whole value, such as a key or a correlation id; or the trace id
	FieldBody   Field = "body"
	FieldError  Field = "error"
	FieldCause  Field = "cause"
	FieldTimer  Field = "timer" // the name of cap.WithTimer, after its tenant and a space if it has one
)

// Match is a message, without content, that a search has found.
type Match struct {
	*Message

	Field Field `json:"field"`
	// Excerpt is the matching part of the body with its surroundings, for FieldBody.
	Excerpt string `json:"excerpt,omitempty"`
}

// Matches is the result of Services.Search.
type Matches struct {
	Messages []Match `json:"messages"` // newest first
	Names    []Name  `json:"names,omitempty"`
	// Next is Search.After for the older messages, or empty if there are none. It keeps the place of
	// a service that has failed, so a loop must also check Failed.
	Next string `json:"next,omitempty"`
	// SearchedBackTo is when the newest message was added that an unfinished scan has yet to read.
	SearchedBackTo time.Time `json:"searched_back_to,omitzero"`
	// Failed lists the services that were not searched.
	Failed []ServiceError `json:"failed,omitempty"`
	// Encrypted is the number of scanned bodies that could not be searched because they are encrypted.
	// If it is not 0, more messages may contain the text. Add it up over the pages of a search.
	Encrypted int `json:"encrypted,omitempty"`
	// Hidden is like Encrypted, for the bodies that Search.HideBody has excluded.
	Hidden int `json:"hidden,omitempty"`

	cursors cursors
}

// cursors holds, for each service that has been searched, the places of its unfinished scans by name.
type cursors map[string]map[string]int64

func parseCursors(text string) (cursors, error) {
	values, err := url.ParseQuery(text)
	c := cursors{}
	for service, scans := range values {
		c[service] = map[string]int64{}
		for scan := range strings.FieldsSeq(scans[0]) {
			name, number, _ := strings.Cut(scan, "-")
			c[service][name], _ = strconv.ParseInt(number, 10, 64)
			if c[service][name] < 1 {
				err = strconv.ErrSyntax
			}
		}
	}
	if err != nil || text != "" && c.String() == "" {
		return nil, fmt.Errorf("%.50q is not Matches.Next of an earlier search", text)
	}
	return c, nil
}

// String is empty if no scan is unfinished.
func (c cursors) String() string {
	values, unfinished := url.Values{}, false
	for service, scans := range c {
		var places []string
		for _, name := range slices.Sorted(maps.Keys(scans)) {
			places = append(places, fmt.Sprintf("%s-%d", name, scans[name]))
			unfinished = true
		}
		values.Set(service, strings.Join(places, " "))
	}
	if !unfinished {
		return ""
	}
	return values.Encode()
}

const (
	// matchesPerScan is how many matches end the scan of a box.
	matchesPerScan = 20
	// candidatesPerPage is how many rows with content are read at once.
	candidatesPerPage = 200
	maxSearchBytes    = 1000
	// minUniqueID is the length from which an id is unlikely to be anything else, such as the
	// number of an order. Other frameworks may number their messages from 1.
	minUniqueID = 16
)

// Search finds messages by id, timer, header value, trace id, body or error text, and the things in
// Name. An id is found in the whole table. If it has 16 or more bytes, nothing else is searched then.
// The rest has no index: the newest messages are scanned first. The error is ErrInvalid.
func (s Services) Search(ctx context.Context, q Search) (Matches, error) {
	after, err := parseCursors(q.After)
	if q.Text == "" || len(q.Text) > maxSearchBytes || !utf8.ValidString(q.Text) || strings.ContainsRune(q.Text, 0) {
		err = fmt.Errorf("the text must be 1 to %d bytes of UTF-8 without NUL", maxSearchBytes)
	}
	if !q.AddedBefore.IsZero() && !q.AddedFrom.Before(q.AddedBefore) {
		err = fmt.Errorf("the time range must begin before its end, %s", q.AddedBefore.Format(time.RFC3339))
	}
	if err := errors.Join(err, (&Filter{Box: Received, States: q.States}).Validate()); err != nil {
		return Matches{}, fmt.Errorf("operator: search: %w: %w", ErrInvalid, err)
	}
	all := Matches{cursors: cursors{}}
	maps.Copy(all.cursors, after)
	collect := func(read func(context.Context, *Operator) (Matches, error)) {
		found, failed := Each(ctx, s.without(all.Failed), read)
		all.Failed = append(all.Failed, failed...)
		for _, m := range found {
			all.add(m)
		}
	}
	if q.After == "" {
		collect(func(ctx context.Context, o *Operator) (m Matches, err error) {
			found, err := o.Find(ctx, q.Text)
			for _, row := range found.Messages {
				m.Messages = append(m.Messages, Match{Message: row, Field: FieldID})
			}
			return m, err
		})
	}
	if len(all.Messages) == 0 || len(q.Text) < minUniqueID {
		collect(func(ctx context.Context, o *Operator) (Matches, error) { return o.searchText(ctx, q, after) })
	}
	slices.SortStableFunc(all.Messages, func(a, b Match) int { return b.AddedAt.Compare(a.AddedAt) })
	all.Next = all.cursors.String()
	return all, nil
}

func (s Services) without(failed []ServiceError) Services {
	return slices.DeleteFunc(slices.Clone(s), func(o *Operator) bool {
		return slices.ContainsFunc(failed, func(e ServiceError) bool { return e.Service == o.service })
	})
}

func (m *Matches) add(more Matches) {
	for _, match := range more.Messages {
		if !slices.ContainsFunc(m.Messages, func(seen Match) bool { return seen.ID == match.ID && seen.Service == match.Service }) {
			m.Messages = append(m.Messages, match)
		}
	}
	m.Names = append(m.Names, more.Names...)
	m.Encrypted += more.Encrypted
	m.Hidden += more.Hidden
	if more.SearchedBackTo.After(m.SearchedBackTo) {
		m.SearchedBackTo = more.SearchedBackTo
	}
	maps.Copy(m.cursors, more.cursors)
}

// A scan is one pass over a box, newest first.
type scan struct {
	name   string // of its cursor
	filter Filter
	page   storage.Page
	match  func(*Message) Match // without a Field if the message does not match
}

// scans counts the bodies that are not searched in all.
func (q Search) scans(box Box, all *Matches) []scan {
	failing := func(field Field, f Filter) scan {
		f.Box = box
		f.States = []State{Failed, Retrying}
		return scan{string(field), f, storage.Page{Limit: matchesPerScan}, func(m *Message) Match { return Match{Message: m, Field: field} }}
	}
	scans := []scan{failing(FieldError, Filter{ErrorText: q.Text})}
	if strings.Contains(q.Text, "*") {
		scans = append(scans, failing(FieldCause, Filter{Cause: q.Text}))
	}
	// Each message matches in at most one of the following scans, so that no later page repeats it.
	header := storage.Page{Limit: candidatesPerPage, Content: true, HeaderPart: string(wire.Value(q.Text))}
	if wire.IsTraceID(q.Text) {
		header.HeaderPart = q.Text
	}
	body, pattern := storage.Page{Limit: candidatesPerPage, Content: true}, textmatch.Compile(q.Text)
	if q.HideBody == nil { // the storage's choice of rows, and so the cursor, would tell what hidden bodies contain
		body.BodyWord = pattern.Word()
	}
	return append(scans,
		scan{"header", Filter{Box: box, States: q.States}, header, func(m *Message) Match { return Match{Message: m, Field: q.matchHeader(m)} }},
		scan{"body", Filter{Box: box, States: q.States}, body, func(m *Message) Match {
			switch {
			case q.matchHeader(m) != "":
				return Match{}
			case q.matchesHeaderInOtherCase(m):
				return Match{Message: m, Field: FieldHeader}
			case m.EncryptionKeyID != "":
				all.Encrypted++
				return Match{}
			case q.HideBody != nil && q.HideBody(m):
				all.Hidden++
				return Match{}
			}
			excerpt, found := pattern.Find(m.Body)
			return Match{Message: m, Field: fieldIf(FieldBody, found), Excerpt: excerpt}
		}})
}

func fieldIf(f Field, matches bool) Field {
	if matches {
		return f
	}
	return ""
}

func (q Search) matchHeader(m *Message) Field {
	for _, value := range m.Headers {
		if value == q.Text {
			return FieldHeader
		}
	}
	return fieldIf(FieldHeader, m.TraceID() == q.Text)
}

func (q Search) matchesHeaderInOtherCase(m *Message) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(m.Headers)), func(value string) bool { return strings.EqualFold(value, q.Text) })
}

// TraceID returns the trace id in the header traceparent, if there is a valid one.
func (m *Message) TraceID() string { return wire.TraceID(m.Headers["traceparent"]) }
