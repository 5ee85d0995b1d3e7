package subscribe

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/consumer"
)

// Unrelated declares that the subscription is not a deployed one under a new name or in a new group, and does not
// replace one. Start asks for it if the program lacks that other subscription or one of its topics, and both take that topic.
// Each of them then gets every message.
//
// other is the name of that subscription. If it has the same name in another group, other is that group.
// Either of the two may have the option, and it may be given several times.
func Unrelated(other string) Option {
	return func(s *Subscription) {
		s.check(other != "", "Unrelated: the name is empty")
		s.unrelated = append(slices.Clip(s.unrelated), other)
	}
}

// unrelatedOf returns each name also with the prefix that it has if it is that of a group.
func (c *routeBuilder) unrelatedOf(s Subscription) []string {
	names := slices.Clone(s.unrelated)
	for _, name := range s.unrelated {
		names = append(names, consumer.WithPrefix(c.GroupPrefix, name))
	}
	return slices.Compact(names)
}

// errNoGroup warns of a new name, because a deployed service must keep its queue.
func errNoGroup(s Subscription) error {
	return fmt.Errorf("subscription %s has no group; set Options.DefaultGroupName to a name that no other service has, "+
		"or to the group that `gocap instances` shows if the service is already deployed", s)
}

// checkNames refuses an unnamed handler beside a named one of its topic. Waiting messages are stored under the
// default name, so they would go to whichever handler a release leaves unnamed.
func (c *routeBuilder) checkNames(subs []Subscription) error {
	groupOf := func(s Subscription) string {
		s.group = cmp.Or(s.group, c.DefaultGroup)
		return s.ownGroup()
	}
	var errs []error
	for _, s := range subs {
		storesUnderTopic := s.name == "" && s.order.name == "" && s.groupSuffix() == ""
		isNamedSibling := func(other Subscription) bool {
			return other.name != "" && other.topic == s.topic && groupOf(other) == groupOf(s)
		}
		if storesUnderTopic && slices.ContainsFunc(subs, isNamedSibling) {
			errs = append(errs, fmt.Errorf("subscription %s shares its topic with another handler, so it needs a name; the handler that is "+
				"already deployed without one must get subscribe.Name(%.255q), or it loses its waiting messages", s, s.topic))
		}
	}
	return errors.Join(errs...)
}
