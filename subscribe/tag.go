package subscribe

import (
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// lookup returns the cap tag of a field. A tag that is meant to be one and cannot
// be read as such is an error: it would be overlooked.
func lookup(f reflect.StructField) (tag string, ok bool, err error) {
	tag, ok = f.Tag.Lookup("cap")
	if raw := string(f.Tag); !ok && strings.HasPrefix(raw, "cap:") {
		return "", false, fmt.Errorf("tag `%s` cannot be read; write `cap:\"topic,key=value\"`", raw)
	}
	return tag, ok, nil
}

// parseTag returns the topic of a tag, and its options; not are keys that it must
// not have.
func parseTag(tag string, not ...string) (topic string, opts []Option, err error) {
	parts := strings.Split(tag, ",")
	seen := map[string]bool{}
	var errs []error
	for i, part := range parts {
		key, value, has := strings.Cut(part, "=")
		switch {
		case strings.TrimSpace(part) != part || strings.TrimSpace(value) != value || strings.TrimSpace(key) != key:
			errs = append(errs, fmt.Errorf("there are spaces around %q", part))
		case i == 0:
		case seen[key]:
			errs = append(errs, fmt.Errorf("%s appears twice", key))
		case slices.Contains(not, key):
			errs = append(errs, fmt.Errorf("%s is only valid in the tag of a handler field", key))
		default:
			opt, err := tagOption(key, value, has)
			opts = append(opts, opt)
			errs = append(errs, err)
		}
		seen[key] = i > 0
	}
	if err := errors.Join(errs...); err != nil {
		return "", nil, fmt.Errorf("tag %q: %w", tag, err)
	}
	return parts[0], opts, nil
}

// tagOption is the option that a key of a tag stands for.
func tagOption(key, value string, has bool) (Option, error) {
	switch key {
	case "ordered", "unordered", "latestonly", "holdonfailure", "ownworkers", "circuitbreaker":
		if has {
			return nil, fmt.Errorf("%s takes no value", key)
		}
	case "group", "name", "concurrency", "timeout", "retries", "interval", "isolation", "batch", "ratelimit", "globalconcurrency", "tenantconcurrency", "brokerretry",
		"orderedwith", "sequential":
		if value == "" {
			return nil, fmt.Errorf("%s needs a value: %[1]s=…", key)
		}
	}
	switch key {
	case "ordered":
		return Ordered(), nil
	case "unordered":
		return Unordered(), nil
	case "orderedwith":
		return OrderedWith(value), nil
	case "sequential":
		return Sequential(value), nil
	case "latestonly":
		return LatestOnly(), nil
	case "holdonfailure":
		return HoldOnFailure(), nil
	case "ownworkers":
		return OwnWorkers(), nil
	case "group":
		return Group(value), nil
	case "name":
		return Name(value), nil
	case "concurrency":
		return parsed(key, value, strconv.Atoi, Concurrency)
	case "timeout":
		return parsed(key, value, time.ParseDuration, Timeout)
	case "retries":
		return parsed(key, value, strconv.Atoi, FailedRetryCount)
	case "interval":
		return parsed(key, value, time.ParseDuration, FailedRetryInterval)
	case "isolation":
		return parsed(key, value, parseIsolation, Isolation)
	case "ratelimit":
		return countAndDuration(key, value, RateLimit)
	case "globalconcurrency":
		return parsed(key, value, strconv.Atoi, GlobalConcurrency)
	case "tenantconcurrency":
		return parsed(key, value, strconv.Atoi, TenantConcurrency)
	case "circuitbreaker":
		return CircuitBreaker(BreakerConfig{}), nil
	case "batch":
		return countAndDuration(key, value, Batch)
	case "brokerretry":
		return countAndDuration(key, value, BrokerRetry)
	}
	return nil, fmt.Errorf("unknown key %q; valid keys are group, name, concurrency, timeout, retries, interval, "+
		"isolation, batch, ratelimit, globalconcurrency, tenantconcurrency, circuitbreaker, ordered, orderedwith, sequential, unordered, latestonly, holdonfailure, ownworkers and brokerretry", key)
}

func countAndDuration(key, value string, option func(int, time.Duration) Option) (Option, error) {
	count, duration, _ := strings.Cut(value, "/")
	n, err := strconv.Atoi(count)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return parsed(key, duration, time.ParseDuration, func(d time.Duration) Option { return option(n, d) })
}

func parseIsolation(name string) (sql.IsolationLevel, error) {
	switch name {
	case "read-committed":
		return sql.LevelReadCommitted, nil
	case "repeatable-read":
		return sql.LevelRepeatableRead, nil
	case "serializable":
		return sql.LevelSerializable, nil
	}
	return 0, fmt.Errorf("%q is not read-committed, repeatable-read or serializable", name)
}

func parsed[V any](key, value string, parse func(string) (V, error), option func(V) Option) (Option, error) {
	v, err := parse(value)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return option(v), nil
}
