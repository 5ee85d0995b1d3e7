package setting

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/address"
)

func supported(t reflect.Type) bool {
	switch reflect.Zero(t).Interface().(type) {
	case string, []string, bool, int, time.Duration:
		return true
	}
	return false
}

// Empty reports whether a key has no value. An empty list is a value.
func Empty(value any) bool { return value == nil || address.Trim(fmt.Sprint(value)) == "" }

// Set assigns a decoded value to a field that Find returned.
func Set(field reflect.Value, value any) (err error) {
	text := address.Trim(fmt.Sprint(value))
	if f, ok := value.(float64); ok { // every JSON number is one
		text = strconv.FormatFloat(f, 'f', -1, 64)
	}
	switch p := field.Addr().Interface().(type) {
	case *string:
		*p, err = parseString(value)
	case *[]string:
		*p, err = parseList(value)
	case *bool:
		*p, err = parseBool(text)
	case *time.Duration:
		*p, err = parseDuration(text)
	case *int:
		if *p, err = strconv.Atoi(text); err != nil {
			err = errors.New("expected a whole number without separators or a unit, such as 1000")
		}
	}
	if err != nil {
		if first, _, more := strings.Cut(strings.ReplaceAll(text, "\r", "\n"), "\n"); more {
			text = first + "…" // an unclosed quote takes in other variables, which may be secret
		}
		return fmt.Errorf("invalid value %.40q: %w", text, err)
	}
	return nil
}

// parseString refuses numbers, because the file may have said 1.10 or 007.
func parseString(value any) (string, error) {
	s, ok := value.(string)
	if !ok {
		return "", errors.New("expected text; put it in quotes")
	}
	if s = address.Trim(s); strings.ContainsAny(s, "\r\n") { // logs and errors would show the variables that it has taken in
		return "", errors.New("it continues on the next line; close its quote, or separate the items of a list with commas")
	}
	return s, nil
}

func parseList(value any) (list []string, err error) {
	if s, ok := value.(string); ok {
		value = strings.FieldsFunc(s, func(r rune) bool { return strings.ContainsRune(`,;"'[]`, r) })
	}
	items := reflect.ValueOf(value)
	if items.Kind() != reflect.Slice {
		return nil, errors.New("expected a list, or comma-separated text")
	}
	for _, item := range items.Seq2() {
		s, err := parseString(item.Interface())
		if err != nil {
			return nil, err
		}
		if s != "" {
			list = append(list, s)
		}
	}
	return list, nil
}

func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	}
	return false, errors.New("expected true or false")
}

func parseDuration(text string) (time.Duration, error) {
	if n, err := strconv.Atoi(text); err == nil {
		if n > 0 {
			return 0, fmt.Errorf(`a duration needs a unit; for seconds, write "%ds"`, n)
		}
		return time.Duration(n), nil // the default, or off
	}
	text = strings.Join(strings.Fields(text), "")
	if number, rest, ok := strings.Cut(text, "d"); ok {
		if days, err := strconv.ParseInt(number, 10, 32); err == nil {
			text = fmt.Sprintf("%dh%s", days*24, rest)
		}
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, errors.New(`expected a duration such as "500ms", "30s", "1h30m" or "15d"`)
	}
	return d, nil
}
