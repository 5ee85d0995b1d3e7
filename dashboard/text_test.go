package dashboard

import (
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

func TestEveryTextIsTranslated(t *testing.T) {
	t.Parallel()
	languages, err := loadLanguages()
	if err != nil {
		t.Fatal(err)
	}
	call, verb := regexp.MustCompile(`[({ ]t "([^"]+)"`), regexp.MustCompile(`%\w`)
	names, _ := fs.Glob(files, "templates/*")
	for _, name := range names {
		source, _ := files.ReadFile(name)
		calls := call.FindAllStringSubmatch(string(source), -1)
		if len(calls) == 0 {
			t.Errorf("no texts found in %s", name)
		}
		for _, m := range calls {
			if zh := languages["zh"].texts[m[1]]; zh == "" || !slices.Equal(verb.FindAllString(zh, -1), verb.FindAllString(m[1], -1)) {
				t.Errorf("%s: %q is translated as %q", name, m[1], zh)
			}
		}
	}
}

func TestEveryRefusalIsTranslated(t *testing.T) {
	t.Parallel()
	languages, err := loadLanguages()
	if err != nil {
		t.Fatal(err)
	}
	var texts []string
	for _, err := range []error{
		operator.ErrInWork, operator.ErrNotFound, operator.ErrNotDelayed, operator.ErrNotFinal, operator.ErrNotFailed, operator.ErrNotWaiting,
		operator.ErrFinal, operator.ErrErased, operator.ErrGivenUp, operator.ErrExpired, operator.ErrOvertaken, operator.ErrSagaCommand,
		operator.ErrSubscriptionGone, operator.ErrNotEditable, operator.ErrChanged, operator.ErrNoAttention, operator.ErrNotPausable,
		operator.ErrFixedWorkers, operator.ErrSubscriptionRuns, operator.ErrScheduleEnded, sagastate.ErrTooLate, sagastate.ErrUnknownDefinition,
	} {
		texts = append(texts, err.Error())
	}
	literal := regexp.MustCompile(`(?:overtakenBecause\(|overtakenError\{|\bin[A-Z]\w+ += |keyIsGone = |statusError\{http\.\w+, |badRequest\()"([^"%]+[^ "])"`)
	own, _ := filepath.Glob("*.go")
	ofOperator, _ := filepath.Glob("../operator/*.go")
	for _, name := range slices.Concat(own, ofOperator) {
		source, err := os.ReadFile(filepath.Clean(name))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range literal.FindAllStringSubmatch(string(source), -1) {
			texts = append(texts, m[1])
		}
	}
	if len(texts) < 45 {
		t.Errorf("only %d texts were found", len(texts))
	}
	sentence := regexp.MustCompile(`[a-z]+ [a-z]+ [a-z]+ [a-z]+`)
	for _, text := range texts {
		if zh := languages["zh"].reason(text); zh == text || sentence.MatchString(zh) {
			t.Errorf("%q is translated as %q", text, zh)
		}
	}
	if got := languages["zh"].reason(`state: unknown parameter "a: not valid"`); got != `state: 未知的参数 "a: not valid"` {
		t.Errorf("a text with a value is translated as %q", got)
	}
}

func TestHealthReasonsAndNotesAreTranslated(t *testing.T) {
	t.Parallel()
	languages, err := loadLanguages()
	if err != nil {
		t.Fatal(err)
	}
	for _, phrase := range languages["zh"].healthPhrases {
		if strings.Count(phrase.translation, "%") != phrase.english.NumSubexp() {
			t.Errorf("%s is translated as %q", phrase.english, phrase.translation)
		}
	}
	for _, heading := range condition.Headings() {
		if zh := languages["zh"].health(string(heading) + ": details"); strings.Contains(zh, string(heading)) || !strings.HasSuffix(zh, ": details") {
			t.Errorf("%q is translated as %q", heading, zh)
		}
	}
	source, err := os.ReadFile("../internal/monitor/health.go")
	if err != nil {
		t.Fatal(err)
	}
	formats := regexp.MustCompile(`(?:\breason\([^\n]*?, |reasons, fmt.Sprintf\()"([^"]*[a-z]{3}[^"]*)"`).FindAllStringSubmatch(string(source), -1)
	if len(formats) < 9 {
		t.Errorf("only %d reasons were found", len(formats))
	}
	for _, m := range formats {
		text := strings.ReplaceAll(m[1], "%s", "7")
		if zh := languages["zh"].health(text); regexp.MustCompile(`[a-z]`).MatchString(zh) || languages["en"].health(text) != text {
			t.Errorf("%q is translated as %q", text, zh)
		}
	}
}

func TestLargeNumbersHaveSeparators(t *testing.T) {
	t.Parallel()
	got := new(language).translate("%d %d %s %s %s %s", 999, int64(1234567), operator.Amount{Count: 100000, More: true}, number("1200.5"), number(new(1000)), "2027")
	if want := "999 1,234,567 100,000+ 1,200.5 1,000 2027"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFormatBody(t *testing.T) {
	t.Parallel()
	deep := strings.Repeat("[", 5000) + strings.Repeat("]", 5000)
	for given, want := range map[string]string{
		`{"id":9223372036854775807,"sum":0.10}`: "{\n  \"id\": 9223372036854775807,\n  \"sum\": 0.10\n}",
		"\x08\x96\x01":                          "00000000  08 96 01                                          |...|\n",
		"订单 {":                                  "订单 {",
		deep:                                    deep,
		strings.Repeat("订", maxTextBytes):       strings.Repeat("订", maxTextBytes/3),
	} {
		if got := formatBody([]byte(given)); got.Text != want || got.Truncated != (len(given) > maxTextBytes) {
			t.Errorf("%.40q is shown as %.80q, truncated: %t", given, got.Text, got.Truncated)
		}
	}
}

func FuzzInput(f *testing.F) {
	f.Add(`{"a":[1,"\u0000"]}`)
	f.Add("box=published&state=failed&topic=a.*&from=2026-03-04T10:20")
	f.Fuzz(func(t *testing.T, text string) {
		if shown := formatBody([]byte(text)).Text; !utf8.ValidString(shown) {
			t.Errorf("invalid text %q", shown)
		}
		form, _ := url.ParseQuery(text)
		if filter, err := parseFilter(form); err == nil && (filter.Validate() != nil || len(filter.IDs) != len(form["id"])) {
			t.Errorf("%q gives %+v", text, filter)
		}
	})
}
