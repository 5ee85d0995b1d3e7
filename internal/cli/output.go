package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/capbus/gocap/internal/util/shell"
)

// Everything that comes from a database is printed through this file, so that it cannot
// control the terminal.

func isControl(r rune) bool {
	return unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// escape makes text one line of valid UTF-8 without control characters. Its escapes are
// those of JSON, so compact JSON keeps its value.
func escape(text string) string {
	var b strings.Builder
	b.Grow(len(text))
	for _, r := range text {
		switch {
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\t':
			b.WriteString(`\t`)
		case isControl(r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// linef prints a line of the result.
func (a *app) linef(format string, args ...any) {
	_, _ = fmt.Fprintln(a.out, escape(fmt.Sprintf(format, args...)))
}

// notef prints a line to standard error, after the result so far. The commands that it suggests get the flags that
// select the tables.
func (a *app) notef(format string, args ...any) {
	a.note(a.withLocation(fmt.Sprintf(format, args...), ""))
}

// note is notef for a complete text.
func (a *app) note(text string) {
	_ = a.out.Flush()
	_, _ = fmt.Fprintln(a.env.Stderr, escape(text))
}

// printJSON prints a value on one line.
func (a *app) printJSON(v any) error {
	text, err := json.Marshal(v)
	if err == nil {
		_, err = fmt.Fprintln(a.out, escape(string(text)))
	}
	return err
}

// print prints v with --json, and otherwise the table.
func (a *app) print(v any, t table) error {
	if a.json {
		return a.printJSON(v)
	}
	return a.printTable(t)
}

// table is rows of cells, of which the first is usually the heading.
type table [][]string

func (t *table) add(cells ...string) { *t = append(*t, cells) }

// withoutEmpty drops those of the named columns that have no value in any row.
func (t table) withoutEmpty(headings ...string) table {
	for _, heading := range headings {
		i := slices.Index(t[0], heading)
		if !slices.ContainsFunc(t[1:], func(row []string) bool { return row[i] != "" }) {
			for r, row := range t {
				t[r] = slices.Delete(row, i, i+1)
			}
		}
	}
	return t
}

func (a *app) printTable(t table) error {
	w := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	for _, row := range t {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = cmp.Or(escape(cell), "-")
		}
		_, _ = fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	return w.Flush()
}

// nonNil makes an empty list print as [] instead of null.
func nonNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

// shorten cuts a text to the width of a table column.
func shorten(text string) string {
	if short := fmt.Sprintf("%.60s", text); len(short) < len(text) {
		return short + "…"
	}
	return text
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

func formatDuration(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return d.Round(time.Second).String()
}

func nonZero(n int) string { return strings.TrimPrefix(strconv.Itoa(n), "0") }

func plural(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return strconv.Itoa(n) + " " + noun
}

// shellQuote quotes a word of a suggested command.
func shellQuote(word string) string {
	return shell.Quote(word)
}
