package broker

import (
	"fmt"
	"maps"
	"slices"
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
