package textmatch

import (
	"strings"
	"testing"
)

func TestMatches(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text, body string
		want       bool
	}{
		{"zoe@example.com", `"Zoe@Example.COM"`, true},
		{"zoe@example.com", `"chloezoe@example.com"`, false},
		{"müller", `"M\u00DCLLER"`, true},
		{`M\u00fcller`, "Müller", true},
		{"müller", `"{\"name\":\"M\\u00fcller\"}"`, true},
		{"zoe@example.com", `"/?a=1\u0026e=zoe%40example.com"`, true},
		{"müller", "M%C3%BCller", true},
		{"o'brien", `"O\u0026#39;Brien"`, true},
		{"müller", "Miller", false},
		{"STRASSE", "Straße", true},
		{"straße", "STRASSE", true},
		{"ilker YILMAZ", "İlker\u00a0Yılmaz", true},
		{"ΝΊΚΟΣ", "Νίκος", true},
		{`"OrderID": 295`, `{"OrderID":295}`, true},
		{`{"a":[1,2]}`, "{\n \"a\" : [ 1,\r\n 2 ]\n}", true},
		{`"OrderID": 295`, `{"OrderID":2950}`, false},
		{"29 5", "295", false},
		{`C:\new`, `"C:\\new"`, true},
		{`\[(a.*`, `\[(a.*`, true},
		{"zoe", "\x00\xffZOE\xfe", true},
		{" ", "zoe", false},
	} {
		if got := Compile(c.text).Matches([]byte(c.body)); got != c.want {
			t.Errorf("%q in %q: got %t", c.text, c.body, got)
		}
	}
}

func TestTheExcerptIsOnePrintableLine(t *testing.T) {
	t.Parallel()
	padding := strings.Repeat("订", 100)
	got, _ := Compile("zoe").Find([]byte(padding + "\x1b\nZoe\r\n" + padding))
	if want := "…" + padding[:27] + " Zoe " + padding[:27] + "…"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
