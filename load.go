package gocap

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/setting"
)

// Settings is the gocap section of a configuration file, as any YAML, JSON or TOML library
// decodes it. Pass it to Options.Load.
//
// Options has no unmarshal methods of its own, because they would take over the decoding
// of every struct that embeds it.
type Settings = map[string]any

// Load sets the options named in settings. Names ignore case, underscores and hyphens, so
// failed_retry_count is FailedRetryCount. Durations need a unit, as in "30s" or "15d". A
// list may be a comma-separated string. An empty value changes nothing.
//
// The error names every unknown key and invalid value; o is then unchanged.
func (o *Options) Load(settings Settings) error { return o.load(settings, "") }

// LoadEnv is Load for the environment variables that start with prefix and an underscore:
// with "CAP", CAP_FAILED_RETRY_COUNT is FailedRetryCount. Variables that name no option are
// ignored, unless they look like a misspelled one.
func (o *Options) LoadEnv(prefix string) error {
	if prefix == "" {
		return errors.New(`gocap: LoadEnv needs a prefix, such as "CAP"`)
	}
	prefix = strings.ToUpper(strings.TrimSuffix(prefix, "_")) + "_"
	settings := Settings{}
	for _, pair := range os.Environ() {
		name, value, _ := strings.Cut(pair, "=")
		if len(name) < len(prefix) || !strings.EqualFold(name[:len(prefix)], prefix) {
			continue
		}
		if f, _ := setting.Find(reflect.TypeFor[Options](), name[len(prefix):]); f != "" {
			settings[name[len(prefix):]] = value
		}
	}
	return o.load(settings, prefix)
}

func (o *Options) load(settings Settings, prefix string) error {
	loaded, seen := *o, map[string]string{}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		var err error
		switch field, exact := setting.Find(reflect.TypeFor[Options](), key); {
		case field == "":
			err = errors.New("unknown option, or one that can only be set in code")
		case !exact:
			err = fmt.Errorf("unknown option; did you mean %s?", field)
		case seen[field] != "":
			err = fmt.Errorf("also given as %.60q; remove one", seen[field])
		default:
			seen[field] = prefix + key
			err = setting.Set(reflect.ValueOf(&loaded).Elem().FieldByName(field), settings[key])
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("gocap: setting %.60q: %w", prefix+key, err))
		}
	}
	if len(errs) == 0 {
		*o = loaded
	}
	return errors.Join(errs...)
}
