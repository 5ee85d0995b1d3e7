package operator

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
)

// MaxGrouped is how many of the newest failures of a box Failures examines.
const MaxGrouped = 2 * storage.MaxPage

// FailureGroup is the set of messages with one topic, group and cause.
type FailureGroup struct {
	Topic string `json:"topic"`
	Group string `json:"group,omitempty"`
	// Cause selects the messages as Filter.Cause.
	Cause string `json:"cause"`
	Count int    `json:"count"`
	// Oldest is when the first of them was added.
	Oldest time.Time `json:"oldest"`
	// LastFailed is the latest FailedAt among them.
	LastFailed time.Time `json:"last_failed,omitzero"`
	// Newest is the last of them, without content.
	Newest *Message `json:"newest"`
}

// Failures is the result of Operator.Failures.
type Failures struct {
	Groups []*FailureGroup `json:"groups"` // the largest first
	// Partial means that older failures were not examined, so counts are lower bounds.
	Partial bool `json:"partial,omitempty"`
	// Next is set with Partial. Pass it to FailuresAfter for the older failures.
	Next string `json:"-"`
}

// Failures groups the messages that match f by topic, group and cause. f.States defaults
// to Failed.
func (o *Operator) Failures(ctx context.Context, f Filter) (Failures, error) {
	return o.FailuresAfter(ctx, f, "")
}

// FailuresAfter is Failures for the messages that an earlier call did not examine. after is
// that call's Next.
func (o *Operator) FailuresAfter(ctx context.Context, f Filter, after string) (Failures, error) {
	if len(f.States) == 0 {
		f.States = []State{Failed}
	}
	type key struct{ topic, group, cause string }
	var out Failures
	groups := map[key]*FailureGroup{}
	p, start := Page{Limit: storage.MaxPage, After: after}, time.Now()
	for range MaxGrouped / storage.MaxPage {
		l, err := o.List(ctx, f, p)
		if err != nil {
			return Failures{}, err
		}
		for _, m := range l.Messages {
			k := key{m.Topic, m.Group, Cause(m.LastError)}
			g := groups[k]
			if g == nil {
				g = &FailureGroup{Topic: k.topic, Group: k.group, Cause: k.cause, Newest: m}
				groups[k], out.Groups = g, append(out.Groups, g)
			}
			g.Count, g.Oldest = g.Count+1, m.AddedAt
			if m.FailedAt.After(g.LastFailed) {
				g.LastFailed = m.FailedAt
			}
		}
		if p.After = l.Next; p.After == "" || o.scanTime > 0 && time.Since(start) >= o.scanTime {
			break
		}
	}
	out.Partial, out.Next = p.After != "", p.After
	slices.SortStableFunc(out.Groups, func(a, b *FailureGroup) int { return cmp.Compare(b.Count, a.Count) })
	return out, nil
}

// Cause reduces an error text to what similar failures share: the start of its first
// line, with numbers, ids and addresses replaced by "*". Status codes are kept. The
// result is never empty.
func Cause(errorText string) string {
	const maxCause = 300
	rest, _, _ := strings.Cut(strings.TrimSpace(errorText), "\n")
	var out strings.Builder
	previous := ""
	for rest != "" && out.Len() < maxCause {
		n := strings.IndexFunc(rest, func(r rune) bool { return !inWord(r) })
		if n < 0 {
			n = len(rest)
		}
		word := rest[:max(n, 1)]
		rest = rest[len(word):]
		switch {
		case word[0] < ' ':
			out.WriteByte(' ')
		case strings.ContainsAny(word, "0123456789@") && (len(word) > 5 || !precedesCode(previous)):
			out.WriteByte('*')
		default:
			out.WriteString(word)
		}
		if n > 0 {
			previous = word
		}
	}
	cause := strings.ToValidUTF8(out.String()[:min(out.Len(), maxCause)], "")
	return cmp.Or(strings.TrimSpace(cause), "(no error text)")
}

func inWord(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("-_.@+", r)
}

func precedesCode(word string) bool {
	return slices.Contains([]string{"status", "code", "http", "smtp", "sqlstate", "error"}, strings.ToLower(word))
}
