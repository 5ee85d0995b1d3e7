package dashboard

import (
	"cmp"
	"encoding/json"
	"fmt"
	"html/template"
	"net/http"
	"regexp"
	"strings"
	"time"
)

// language holds the templates of one language. The English text is the key of its
// translation.
type language struct {
	tag   string
	texts map[string]string
	pages map[string]*template.Template

	healthPhrases []healthPhrase
}

func loadLanguages() (map[string]*language, error) {
	all := map[string]*language{"en": {tag: "en"}, "zh": {tag: "zh-CN"}}
	chinese, err := files.ReadFile("zh.json")
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(chinese, &all["zh"].texts); err != nil {
		return nil, err
	}
	if all["zh"].healthPhrases, err = loadHealthPhrases("zh.health.json"); err != nil {
		return nil, err
	}
	entries, err := files.ReadDir("templates")
	if err != nil {
		return nil, err
	}
	for _, l := range all {
		l.pages = map[string]*template.Template{}
		shared, err := template.New("layout.html").Funcs(l.funcs()).ParseFS(files, "templates/layout.html", "templates/parts.html")
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			page, err := shared.Clone()
			if err != nil {
				return nil, err
			}
			if _, err := page.ParseFS(files, "templates/"+e.Name()); err != nil {
				return nil, err
			}
			l.pages[strings.TrimSuffix(e.Name(), ".html")] = page
		}
	}
	return all, nil
}

func (l *language) funcs() template.FuncMap {
	return template.FuncMap{
		"lang": func() string { return l.tag },
		"t":    l.translate, "reason": l.reason, "health": l.health, "offers": offers, "duration": l.duration, "precise": l.precise, "interval": l.interval, "spelled": l.spelled, "relative": l.relative,
		"utc":    func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") },
		"iso":    func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
		"number": number, "backlog": backlog, "plus": func(a, b int) int { return a + b },
		"link": link, "messageLink": messageLink, "keyLink": keyLink, "blockedKeyLink": blockedKeyLink, "nameLink": nameLink, "linkOf": linkOf,
		"words": strings.Fields, "status": status, "shownStatus": shownStatus, "mapLabel": mapLabel, "isFuture": func(t time.Time) bool { return time.Until(t) > 0 },
	}
}

func (l *language) translate(text string, args ...any) string {
	text = cmp.Or(l.texts[text], text)
	if len(args) == 0 {
		return text
	}
	return fmt.Sprintf(text, withSeparators(args)...)
}

// quotedValue matches a value in the text of an error.
var quotedValue = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// reason translates the text of an error or a refusal. Such a text consists of parts that wrap each other, so each is
// looked up by itself, with %q for its quoted values. A part without a translation stays as it is.
func (l *language) reason(text string) string {
	if whole := l.texts[text]; whole != "" || len(l.texts) == 0 || strings.Contains(text, "%q") {
		return cmp.Or(whole, text)
	}
	parts := strings.Split(quotedValue.ReplaceAllString(text, "%q"), ": ")
	for i, part := range parts {
		parts[i] = l.translate(part)
	}
	values := quotedValue.FindAllString(text, -1)
	var translated strings.Builder
	for i, between := range strings.Split(strings.Join(parts, ": "), "%q") {
		translated.WriteString(between)
		if i < len(values) {
			translated.WriteString(values[i])
		}
	}
	return translated.String()
}

func (l *language) duration(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return l.translate("%d s", int(d.Seconds()))
	case d < 2*time.Hour:
		return l.translate("%d min", int(d.Minutes()))
	case d < 48*time.Hour:
		return l.translate("%d h", int(d.Hours()))
	}
	return l.translate("%d days", int(d.Hours()/24))
}

// precise is duration for times that can be shorter than a second.
func (l *language) precise(d time.Duration) string {
	if d < 2*time.Second {
		return l.translate("%d ms", d.Milliseconds())
	}
	return l.duration(d)
}

// interval is duration for a configured time, which must not be rounded.
func (l *language) interval(d time.Duration) string {
	switch {
	case d%time.Hour == 0:
		return l.translate("%d h", int(d/time.Hour))
	case d%time.Minute == 0:
		return l.translate("%d min", int(d/time.Minute))
	case d%time.Second == 0:
		return l.translate("%d s", int(d/time.Second))
	}
	return d.String()
}

// spelled writes a configured time in several units, as in "1 h 30 min".
func (l *language) spelled(d time.Duration) string {
	const day = 24 * time.Hour
	var parts []string
	if d >= 2*day {
		parts = append(parts, l.translate("%d days", int(d/day)))
		d %= day
	}
	for _, unit := range []time.Duration{time.Hour, time.Minute, time.Nanosecond} {
		if part := d.Truncate(unit); part > 0 {
			parts = append(parts, l.interval(part))
			d -= part
		}
	}
	return strings.Join(parts, " ")
}

func (l *language) relative(t time.Time) string {
	if d := time.Until(t); d > time.Second {
		return l.translate("in %s", l.duration(d))
	}
	return l.translate("%s ago", l.duration(time.Since(t)))
}

// chooseLanguage prefers the parameter lang, which it remembers, to the browser's setting.
func (d *Dashboard) chooseLanguage(w http.ResponseWriter, r *http.Request) *language {
	const cookie, year = "gocap_lang", 365 * 24 * 60 * 60
	if name := r.URL.Query().Get("lang"); d.languages[name] != nil {
		http.SetCookie(w, &http.Cookie{Name: cookie, Value: name, MaxAge: year, HttpOnly: true, SameSite: http.SameSiteLaxMode}) //nolint:gosec // a preference, also over plain HTTP
		return d.languages[name]
	}
	if c, err := r.Cookie(cookie); err == nil && d.languages[c.Value] != nil {
		return d.languages[c.Value]
	}
	if strings.HasPrefix(r.Header.Get("Accept-Language"), "zh") {
		return d.languages["zh"]
	}
	return d.languages["en"]
}
