package operator

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/storage"
)

// Search is what Services.Search looks for.
type Search struct {
	// Text is an identifier, a part of an error text, or whole words or numbers of a body.
	Text string
	// After is Matches.Next of an earlier search for the text. Only older messages are searched.
	After string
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
)

// Match is a message, without content, that a search has found.
type Match struct {
	*Message

	Field Field `json:"field"`
}

// Matches is the result of Services.Search.
type Matches struct {
	Messages []Match `json:"messages"` // newest first
	Names    []Name  `json:"names,omitempty"`
	// Next is Search.After for the older messages, or empty if all were searched.
	Next string `json:"next,omitempty"`
	// Failed lists the services that were not searched.
	Failed []ServiceError `json:"failed,omitempty"`

	cursors url.Values
}

const (
	// matchesPerScan is how many matches end the scan of a box.
	matchesPerScan = 20
	// candidatesPerPage is how many rows with content are read at once.
	candidatesPerPage = 200
	maxSearchBytes    = 1000
)

// Search finds messages by id, header value, trace id, body or error text, and the things in
// Name. An id is found in the whole table, and then nothing else is searched. The rest has no index:
// the newest messages are scanned first. The error is ErrInvalid.
func (s Services) Search(ctx context.Context, q Search) (Matches, error) {
	after, err := url.ParseQuery(q.After)
	if q.Text == "" || len(q.Text) > maxSearchBytes || !utf8.ValidString(q.Text) || strings.ContainsRune(q.Text, 0) {
		err = fmt.Errorf("the text must be 1 to %d bytes of UTF-8 without NUL", maxSearchBytes)
	}
	if err != nil {
		return Matches{}, fmt.Errorf("operator: search: %w: %w", ErrInvalid, err)
	}
	var all Matches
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
				m.Messages = append(m.Messages, Match{row, FieldID})
			}
			return m, err
		})
	}
	if len(all.Messages) == 0 {
		collect(func(ctx context.Context, o *Operator) (Matches, error) { return o.searchText(ctx, q, after) })
	}
	slices.SortStableFunc(all.Messages, func(a, b Match) int { return b.AddedAt.Compare(a.AddedAt) })
	all.Next = all.cursors.Encode()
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
	for name := range more.cursors {
		if m.cursors == nil {
			m.cursors = url.Values{}
		}
		m.cursors[name] = more.cursors[name]
	}
}

// A scan is one pass over a box, newest first.
type scan struct {
	name   string // of its cursor
	filter Filter
	page   storage.Page
	match  func(*Message) Field // empty if the message does not match
}

func (q Search) scans(box Box) []scan {
	failing := func(field Field, f Filter) scan {
		f.Box, f.States = box, []State{Failed, Retrying}
		return scan{string(field), f, storage.Page{Limit: matchesPerScan}, func(*Message) Field { return field }}
	}
	scans := []scan{failing(FieldError, Filter{ErrorText: q.Text})}
	if strings.Contains(q.Text, "*") {
		scans = append(scans, failing(FieldCause, Filter{Cause: q.Text}))
	}
	everything := storage.Page{Limit: candidatesPerPage, Content: true}
	content := scan{"content", Filter{Box: box}, everything, q.matchContent}
	content.page.HeaderPart, content.page.BodyPart = string(wire.Value(q.Text)), q.Text
	if isTraceID(q.Text) {
		content.page.HeaderPart = q.Text
	}
	if q.HideBody != nil { // the storage's choice of rows, and so the cursor, would tell what hidden bodies contain
		content.page.BodyPart = ""
		scans = append(scans, scan{string(FieldBody), Filter{Box: box}, everything, q.matchContent})
	}
	return append(scans, content)
}

func (q Search) matchContent(m *Message) Field {
	for _, value := range m.Headers {
		if value == q.Text {
			return FieldHeader
		}
	}
	switch {
	case m.TraceID() == q.Text:
		return FieldHeader
	case (q.HideBody == nil || !q.HideBody(m)) && containsWords(m.Body[:min(len(m.Body), storage.SearchedBodyBytes)], q.Text):
		return FieldBody
	}
	return ""
}

// containsWords finds text where it is not part of a longer word or number, so that 295 does not
// match 12950 or a random id.
func containsWords(body []byte, text string) bool {
	inWord := func(b byte) bool { return '0' <= b && b <= '9' || 'a' <= b|0x20 && b|0x20 <= 'z' }
	for from := 0; ; from++ {
		i := bytes.Index(body[from:], []byte(text))
		if i < 0 {
			return false
		}
		from += i
		end := from + len(text)
		if (from == 0 || !inWord(body[from-1]) || !inWord(text[0])) && (end == len(body) || !inWord(body[end]) || !inWord(body[end-1])) {
			return true
		}
	}
}

// TraceID returns the trace id in the header traceparent, if there is a valid one.
func (m *Message) TraceID() string { return TraceID(m.Headers["traceparent"]) }

// TraceID returns the trace id in the value of a header traceparent, or "".
func TraceID(traceparent string) string {
	if parts := strings.Split(traceparent, "-"); len(parts) >= 4 && isTraceID(parts[1]) {
		return parts[1]
	}
	return ""
}

func isTraceID(text string) bool {
	id, err := hex.DecodeString(text)
	return err == nil && len(id) == 16
}

func (o *Operator) searchText(ctx context.Context, q Search, after url.Values) (all Matches, err error) {
	deadline := time.Now().Add(q.Duration)
	var found [2]Matches
	var errs [2]error
	var boxes sync.WaitGroup
	for i, box := range []Box{Received, Published} {
		boxes.Go(func() {
			for _, s := range q.scans(box) {
				s.name = o.service + "." + box.String() + "." + s.name
				if errs[i] == nil && (q.After == "" || after.Has(s.name)) {
					errs[i] = o.scan(ctx, s, after.Get(s.name), deadline, &found[i])
				}
			}
		})
	}
	if q.After == "" {
		all.Names, err = o.names(ctx, q.Text)
	}
	boxes.Wait()
	all.add(found[0])
	all.add(found[1])
	return all, cmp.Or(err, errs[0], errs[1])
}

// scan reads one page, and more until the deadline while few messages match.
func (o *Operator) scan(ctx context.Context, s scan, after string, deadline time.Time, into *Matches) (err error) {
	if s.page.After, err = strconv.ParseInt(cmp.Or(after, "0"), 10, 64); err != nil {
		return fmt.Errorf("search: cursor %.50q: %w", after, ErrInvalid)
	}
	var found Matches
	for {
		l, err := o.list(ctx, s.filter, s.page)
		if errors.Is(err, ErrUnsupported) {
			return nil
		} else if err != nil {
			return fmt.Errorf("search: %w", err)
		}
		for i, row := range l.Rows {
			m := o.messageOf(s.filter.Box, row)
			if field := s.match(m); field != "" {
				m.Headers, m.Body = nil, nil
				found.Messages = append(found.Messages, Match{m, field})
			}
			if len(found.Messages) == matchesPerScan && i+1 < len(l.Rows) {
				l.Next = row.Position.Seq
				break
			}
		}
		stuck := l.Next == s.page.After
		if s.page.After = l.Next; l.Next == 0 {
			break
		}
		if len(found.Messages) == matchesPerScan || stuck || !time.Now().Before(deadline) {
			found.cursors = url.Values{s.name: {strconv.FormatInt(l.Next, 10)}}
			break
		}
	}
	into.add(found)
	return nil
}
