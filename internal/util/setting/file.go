package setting

import (
	"fmt"
	"reflect"
	"regexp"
)

// ByteOrderMark is what some editors put at the start of a file.
const ByteOrderMark = "\uFEFF"

// variable matches a line of a .env file. A quoted value may span several.
var variable = regexp.MustCompile(`(?m)^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*[=:]([ \t]*"[^"]*"|[ \t]*'[^']*'|.*?)(?:[ \t]+#.*)?[ \t]*$`)

// Variables returns the variables of a .env file in the form of os.Environ.
func Variables(text string) (pairs []string) {
	for _, m := range variable.FindAllStringSubmatch(text, -1) {
		pairs = append(pairs, m[1]+"="+m[2])
	}
	return pairs
}

// Section converts a decoded mapping, whose type depends on the library.
func Section(value any) (map[string]any, bool) {
	v := reflect.ValueOf(value)
	if v.Kind() != reflect.Map {
		return nil, false
	}
	section := make(map[string]any, v.Len())
	for key, item := range v.Seq2() {
		section[fmt.Sprint(key.Interface())] = item.Interface()
	}
	return section, true
}
