package gocap

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/capbus/gocap/internal/util/setting"
)

// LoadFile is Load for the section "cap", in any case, of a configuration file. unmarshal is
// that of the file's format, such as json.Unmarshal. A byte order mark is allowed.
//
// Options outside of the section are an error if it is missing or has no value, and are
// otherwise logged. A file that uses such a key for a setting of its own needs at least "cap: {}".
func (o *Options) LoadFile(data []byte, unmarshal func(data []byte, v any) error) error {
	text, err := fileText(data)
	if err != nil {
		return fmt.Errorf("gocap: decode the configuration file: %w", err)
	}
	var file Settings
	if err := unmarshal([]byte(text), &file); err != nil {
		return fmt.Errorf("gocap: decode the configuration file: %w", err)
	}
	var name string
	for _, key := range slices.Sorted(maps.Keys(file)) {
		if !isSection(key) {
			continue
		}
		if name != "" {
			return fmt.Errorf("gocap: the configuration file has the sections %q and %q; remove one", name, key)
		}
		name = key
	}
	if name == "" || file[name] == nil {
		if stray := strayOptions(file); len(stray) > 0 {
			return fmt.Errorf(`gocap: %.60q is not in a top-level section "cap"; indent it under one, or add "cap: {}" if it is not meant for gocap`, stray[0])
		}
		o.warnOfStrayOptions(file)
		return o.Load(nil)
	}
	section, ok := setting.Section(file[name])
	if !ok {
		return fmt.Errorf("gocap: %q in the configuration file is not a section; put the options under it", name)
	}
	delete(file, name)
	o.warnOfStrayOptions(file)
	return o.Load(section)
}

func (o *Options) warnOfStrayOptions(file Settings) {
	for _, key := range strayOptions(file) {
		if !strings.EqualFold(key, "version") { // many files have one of their own
			o.warn("an option outside of the cap section is ignored; indent it if it is meant for gocap", "setting", key)
		}
	}
}

// LoadDotEnv is LoadEnv for the contents of a .env file: lines of NAME=value or NAME: value, with
// optional quotes, comments and "export". It expands no variables. A byte order mark is allowed.
func (o *Options) LoadDotEnv(prefix string, data []byte) error {
	text, err := fileText(data)
	if err != nil {
		return fmt.Errorf("gocap: decode the .env file: %w", err)
	}
	return o.loadEnv(prefix, setting.Variables(text))
}

// fileText returns a file without a byte order mark, and with LF line ends. It decodes UTF-16, which
// Windows PowerShell writes. The bytes of any other file stay as they are.
func fileText(data []byte) (string, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil {
		return "", err
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)), nil
}

func isSection(key string) bool { return strings.EqualFold(key, "cap") }

// strayOptions returns the top-level keys that name an option, and the cap sections that are
// one level too deep.
func strayOptions(file Settings) (keys []string) {
	for key, value := range file {
		if _, exact := setting.Find(reflect.TypeFor[Options](), key); exact {
			keys = append(keys, key)
		}
		section, _ := setting.Section(value)
		for inner, value := range section {
			if _, ok := setting.Section(value); ok && isSection(inner) {
				keys = append(keys, key+"."+inner)
			}
		}
	}
	slices.Sort(keys)
	return keys
}
