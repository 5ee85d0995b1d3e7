package dashboard

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// healthPhrase translates a part of a health reason or note. Instances report those as finished English texts.
type healthPhrase struct {
	english     *regexp.Regexp
	translation string // has a %s for each group of english
}

// loadHealthPhrases reads translations whose keys have %s for each value. The longest key comes first.
func loadHealthPhrases(name string) (phrases []healthPhrase, _ error) {
	source, err := files.ReadFile(name)
	if err != nil {
		return nil, err
	}
	var texts map[string]string
	if err := json.Unmarshal(source, &texts); err != nil {
		return nil, err
	}
	longestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(len(b), len(a)), cmp.Compare(a, b)) }
	for _, key := range slices.SortedFunc(maps.Keys(texts), longestFirst) {
		pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(key), "%s", "(.*?)") + "$"
		phrases = append(phrases, healthPhrase{regexp.MustCompile(pattern), texts[key]})
	}
	return phrases, nil
}

// health translates each part between the colons of a reason or note. An unknown part, such as a driver's error, stays as it is.
func (l *language) health(text string) string {
	parts := strings.Split(text, ": ")
	for i, part := range parts {
		for _, phrase := range l.healthPhrases {
			if match := phrase.english.FindStringSubmatch(part); match != nil {
				var values []any
				for _, value := range match[1:] {
					values = append(values, value)
				}
				parts[i] = fmt.Sprintf(phrase.translation, values...)
				break
			}
		}
	}
	return strings.Join(parts, ": ")
}
