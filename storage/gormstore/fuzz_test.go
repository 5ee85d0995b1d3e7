package gormstore

import (
	"strings"
	"testing"
	"unicode/utf8"
)

// FuzzNames: whatever prefix and schema are accepted, every statement that is
// made of them is the same one with other names: each name is one quoted
// identifier, of the size that the strictest server keeps.
func FuzzNames(f *testing.F) {
	for _, s := range []struct{ prefix, schema string }{
		{"cap_", ""},
		{"Shop2_", "reporting"},
		{"_", `a"b`},
		{"_", "a`b"},
		{"_", "a'; DROP TABLE x; --"},
		{"_", `a\`},
		{"_", "select"},
		{"_", "a;\n"},
		{"_", "{prefix}"},
		{strings.Repeat("x", 32), strings.Repeat("é", 31)},
		{"_", "$$"},
		{"_", "?"},
		{"_", "$1"},
		{"_", "a.b"},
		{"_", "\u2028"},
		{"_", "/*"},
	} {
		f.Add(s.prefix, s.schema)
	}
	f.Fuzz(func(t *testing.T, prefix, schema string) {
		if (Config{TablePrefix: prefix, Schema: schema}).Validate() != nil {
			return
		}
		for _, name := range dialects() {
			cfg, plain := Config{TablePrefix: prefix}, Config{TablePrefix: "p"}
			if name != "sqlite" && schema != "" {
				cfg.Schema, plain.Schema = schema, "s"
			}
			got, want := textsOf(t, name, cfg), textsOf(t, name, plain)
			for i := range got {
				g, names := skeleton(t, got[i])
				w, _ := skeleton(t, want[i])
				if g != w {
					t.Fatalf("%s with %+v: %s\nis as %s\nnot as %s", name, cfg, got[i], g, w)
				}
				for _, n := range names {
					if len(n) > 63 || !utf8.ValidString(n) || n != cfg.Schema && n != "C" && !strings.HasPrefix(n, cfg.prefix()) {
						t.Fatalf("%s with %+v: there is a name %q in %s", name, cfg, n, got[i])
					}
				}
			}
		}
	})
}

// textsOf are statements with every table in them.
func textsOf(t *testing.T, name string, cfg Config) []string {
	t.Helper()
	d, err := newDialect(name, "", cfg)
	if err != nil {
		t.Fatal(err)
	}
	list, err := migrations(d)
	if err != nil {
		t.Fatal(err)
	}
	texts := []string{d.Applied().Text}
	for _, q := range d.CheckQueries() {
		texts = append(texts, q.Text)
	}
	for _, m := range list {
		texts = append(texts, m.Up, m.Down)
	}
	return texts
}

// skeleton is a statement with its quoted identifiers, and those of them that are
// made of the configuration, taken out.
func skeleton(t *testing.T, text string) (rest string, names []string) {
	t.Helper()
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case strings.HasPrefix(text[i:], "--"): // a comment
			for i < len(text) && text[i] != '\n' {
				i++
			}
		case c == '"' || c == '`':
			n := strings.IndexByte(text[i+1:], c)
			if n < 0 {
				t.Fatalf("a quote is not ended: %s", text)
			}
			names = append(names, text[i+1:i+1+n])
			b.WriteString("NAME")
			i += n + 1
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), names
}
