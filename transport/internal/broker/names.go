package broker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// CheckListed refuses a group that is missing from a setting which gives groups their existing
// names. After a misspelling, it would otherwise get a second copy of every message.
func CheckListed(setting string, names map[string]string, group string) error {
	name, ok := names[group]
	if !ok && len(names) > 0 {
		return fmt.Errorf("group %q is not in Config.%s, which has %q; add it, with an empty name for the default", group, setting, slices.Sorted(maps.Keys(names)))
	}
	for other, same := range names {
		if name != "" && same == name && other != group {
			return fmt.Errorf("groups %q and %q both have the name %q in Config.%s; use one group", group, other, name, setting)
		}
	}
	return nil
}

// InVersionOf calls f with the version of a group, which is the end of its full name. A version can
// contain dots, so it tries a longer one for as long as f returns noGroup.
func InVersionOf(group string, noGroup error, f func(version string) error) error {
	words := strings.Split(group, ".")
	for first := len(words) - 1; first > 0; first-- {
		if err := f(strings.Join(words[first:], ".")); !errors.Is(err, noGroup) {
			return err
		}
	}
	return fmt.Errorf("group %q: %w", group, noGroup)
}
