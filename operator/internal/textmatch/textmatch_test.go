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
		{"müller", "MU\u0308LLER", true},
		{"müller", `"Mu\u0308ller"`, true},
		{"Jose\u0301", "JOSÉ", true},
		{`Jose\u0301`, "José", true},
		{"Việt", "Viê\u0323t", true},
		{"한국", "\u1112\u1161\u11ab\u1100\u116e\u11a8", true},
		{"muller", "Mu\u0308ller", false},
		{"zoe@example.com", `"Zoe\u0040\u0065xample.com"`, true},
		{"zoe", "%5Aoe", true},
		{"zoe", "&#x5a;&#111;e", true},
		{"zoe smith", "name=Zoe+Smith&a=1", true},
		{"zoe@example.com", "\x2a\x0fzoe@example.com\x32\x02de", true}, // Protobuf's fields 5 and 6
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
