package contract

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/internal/util/setting"
)

// difference is a place where written values may not reach their reader.
type difference struct {
	kind          Kind
	field, detail string // field is empty for the whole body
}

// comparison compares what one side writes with what another reads.
type comparison struct {
	naming payload.Naming // of the reader
	// anyReader means that the reader's schema is what was published before. It stands for unknown readers,
	// which may need every field under its exact name.
	anyReader bool
	found     []difference
	written   []string     // the reader's fields that the writer has
	unfilled  []difference // its optional fields that the writer lacks
}

// mayWrite reports whether a field is written, or is within a part that was not checked.
func (c *comparison) mayWrite(field string) bool {
	return slices.Contains(c.written, field) || slices.ContainsFunc(c.found, func(d difference) bool {
		return d.kind == NotChecked && (d.field == "" || strings.HasPrefix(field, d.field+".") || strings.HasPrefix(field, d.field+"["))
	})
}

func (c *comparison) add(kind Kind, field, detail string) {
	c.found = append(c.found, difference{kind, strings.TrimPrefix(field, "."), detail})
}

func (c *comparison) compare(field string, w, r *schema) {
	switch {
	case w.Repeats > 0 && w.Repeats == r.Repeats:
	case c.anyReader && w.Unchecked != "" && w.Unchecked == r.Unchecked:
	case len(w.Types) == 0 || len(r.Types) == 0:
		c.add(NotChecked, field, "because of "+cmp.Or(w.Unchecked, r.Unchecked, "a recursive type"))
	case w.Items != nil && r.Items != nil:
		c.compareArrays(field, w, r)
	case w.Types[0] == typeObject && r.Types[0] == typeObject:
		c.compareObjects(field, w, r)
	case fits(w, r):
	case !c.anyReader && c.dependsOnValue(w, r):
		c.add(NotChecked, field, fmt.Sprintf("the values decide whether %s can be read as %s", w, r))
	default:
		c.add(Mismatch, field, fmt.Sprintf("%s cannot be read as %s", w, r))
	}
}

func fits(w, r *schema) bool {
	switch {
	case w.Types[0] == typeInteger && r.Types[0] == typeInteger:
		return integerFits(w.Format, r.Format)
	case w.Types[0] == typeInteger:
		return r.Types[0] == typeNumber
	}
	// A reader of plain text would get bytes in base64.
	return w.Types[0] == r.Types[0] && (w.Format == r.Format || r.Format == "" && w.Format != "byte")
}

// integerFits takes formats such as int32 and uint8. It lets uint64 pass as int64, as counters and ids do.
func integerFits(written, read string) bool {
	bits := func(format string) int {
		n, _ := strconv.Atoi(strings.TrimLeft(format, "uint"))
		if !strings.HasPrefix(format, "u") {
			n--
		}
		return min(n, 63)
	}
	return bits(written) <= bits(read) && (strings.HasPrefix(written, "u") || !strings.HasPrefix(read, "u"))
}

func (c *comparison) dependsOnValue(w, r *schema) bool {
	text := w.Types[0] == typeString && w.Format != formatTime && w.Format != "byte"
	if c.naming == payload.InteropNaming { // it reads quoted numbers, and numbers as times
		numeric := r.Types[0] == typeInteger || r.Types[0] == typeNumber
		if text && numeric || w.Types[0] == typeInteger && (r.Format == formatTime || r.Format == formatTimeSpan) {
			return true
		}
	}
	return text && r.Types[0] == typeString
}

// compareArrays also compares lengths, because decoding silently cuts or pads a Go array.
func (c *comparison) compareArrays(field string, w, r *schema) {
	switch {
	case r.Length == 0, w.Length == r.Length:
	case w.Length == 0:
		c.add(NotChecked, field, fmt.Sprintf("a slice is read as an array of %d items", r.Length))
	default:
		c.add(Mismatch, field, fmt.Sprintf("%d items cannot be read as %d", w.Length, r.Length))
	}
	c.compare(field+"[]", w.Items, r.Items)
}

func (c *comparison) compareObjects(field string, w, r *schema) {
	if r.Keys != "" && w.Keys != r.Keys {
		c.add(NotChecked, field, "the values decide whether its keys can be read as "+r.Keys)
	}
	written := slices.Sorted(maps.Keys(w.Properties))
	switch {
	case w.Values != nil && r.Values != nil:
		c.compare(field+".*", w.Values, r.Values)
	case w.Values != nil:
		c.add(NotChecked, field, "a map is read as a struct")
	case r.Values != nil && c.anyReader:
		c.add(NotChecked, field, "a map has become a struct, which may lack some of its keys")
	case r.Values != nil:
		for _, name := range written {
			c.compare(field+"."+name, w.Properties[name], r.Values)
		}
	default:
		c.compareFields(field, written, w, r)
	}
}

func (c *comparison) compareFields(field string, written []string, w, r *schema) {
	read := slices.Sorted(maps.Keys(r.Properties))
	byFolded := map[string]string{}
	for _, name := range slices.Backward(read) {
		byFolded[c.naming.Fold(name)] = name
	}
	filled := map[string]bool{}
	var unread []string
	for _, name := range written {
		target := name
		if r.Properties[name] == nil && !c.anyReader {
			target = byFolded[c.naming.Fold(name)]
		}
		if r.Properties[target] == nil {
			unread = append(unread, name)
			continue
		}
		filled[target] = true
		c.written = append(c.written, strings.TrimPrefix(field+"."+target, "."))
		if c.anyReader && w.Properties[name].nullable() && len(r.Properties[target].Types) == 1 {
			c.add(Mismatch, field+"."+target, "it can now be null, which a reader takes for zero")
		}
		c.compare(field+"."+target, w.Properties[name], r.Properties[target])
	}
	for _, name := range read {
		switch {
		case filled[name]:
		case c.anyReader || slices.Contains(r.Required, name):
			c.add(Unwritten, field+"."+name, "it is not written"+renameSuggestion(name, unread))
		default:
			detail := "no publisher writes it" + renameSuggestion(name, unread)
			c.unfilled = append(c.unfilled, difference{AlwaysEmpty, strings.TrimPrefix(field+"."+name, "."), detail})
		}
	}
}

// renameSuggestion names the field that has most likely replaced the field name. A rename often adds a word.
// That takes more edits than reaching an unrelated short name, so a field that contains name is preferred.
// Whole words count first: OrderID is a more likely successor of ID than Valid is.
func renameSuggestion(name string, fields []string) string {
	for _, normalize := range []func(string) string{spacedWords, strings.ToLower} {
		lacksName := func(field string) bool { return !strings.Contains(normalize(field), normalize(name)) }
		if longer := slices.DeleteFunc(slices.Clone(fields), lacksName); len(longer) > 0 {
			return suggestion(name, longer, math.MaxInt)
		}
	}
	return suggestion(name, fields, max(len(name), 8))
}

var word = regexp.MustCompile(`\p{Lu}+\p{Ll}*|[\p{Ll}\p{Lo}]+|\d+`)

// spacedWords turns OrderID and order_id into " order id ".
func spacedWords(name string) string {
	return " " + strings.ToLower(strings.Join(word.FindAllString(name, -1), " ")) + " "
}

func suggestion(name string, candidates []string, maxEdits int) string {
	if likely := setting.Closest(name, candidates, maxEdits); likely != "" {
		return fmt.Sprintf("; did you mean %q?", likely)
	}
	return ""
}
