package rocketmq

import (
	"maps"
	"slices"

	"github.com/capbus/gocap/transport/internal/broker"
)

// interest is what a group subscribes to. Its JSON is a stored format. A value is never modified.
// Values only grow when they are merged, so the order of records and a missing broker do not matter.
type interest struct {
	Patterns []string     `json:"patterns"`
	Routes   []namedRoute `json:"routes,omitempty"` // oldest first
	// Changes counts how often a pattern was removed or added again. It is removed while its count is odd.
	Changes map[string]int `json:"changes,omitempty"`
}

// namedRoute is an entry of Config.Routes.
type namedRoute struct {
	Name  string `json:"name"`
	Topic string `json:"topic"`
	Tag   string `json:"tag"`
}

func (i interest) with(newer interest) interest {
	routes := slices.Clone(i.Routes)
	for _, route := range newer.Routes {
		if !slices.Contains(routes, route) {
			routes = append(routes, route)
		}
	}
	changes := map[string]int{}
	maps.Copy(changes, i.Changes)
	for pattern, count := range newer.Changes {
		changes[pattern] = max(changes[pattern], count)
	}
	return interest{broker.Union(i.Patterns, newer.Patterns), routes, changes}
}

// size grows with every change.
func (i interest) size() int {
	size := len(i.Patterns) + len(i.Routes)
	for _, count := range i.Changes {
		size += count
	}
	return size
}

func (i interest) covers(other interest) bool { return i.with(other).size() == i.size() }

func (i interest) isRemoved(pattern string) bool { return i.Changes[pattern]%2 == 1 }

// current leaves out the removed patterns, and the routes that only those match.
func (i interest) current() interest {
	patterns := slices.DeleteFunc(slices.Clone(i.Patterns), i.isRemoved)
	routes := slices.DeleteFunc(slices.Clone(i.Routes), func(r namedRoute) bool { return !broker.MatchAny(patterns, r.Name) })
	return interest{patterns, routes, i.Changes}
}

// removal returns what must be recorded to remove patterns.
func (i interest) removal(patterns []string) interest {
	changes := map[string]int{}
	for _, pattern := range patterns {
		if slices.Contains(i.Patterns, pattern) && !i.isRemoved(pattern) {
			changes[pattern] = i.Changes[pattern] + 1
		}
	}
	return interest{Changes: changes}
}

// addition returns what must be recorded to put own into effect. It repeats the known changes,
// because a broker may have missed them.
func (i interest) addition(own interest) interest {
	added := own.with(interest{Changes: i.Changes})
	for _, pattern := range own.Patterns {
		if added.isRemoved(pattern) {
			added.Changes[pattern]++
		}
	}
	return added
}

// reads reports whether the group has subscribed to a RocketMQ topic. Patterns without a route belong to ownTopic.
func (i interest) reads(topic, ownTopic string) bool {
	unrouted := func(pattern string) bool {
		return !slices.ContainsFunc(i.Routes, func(r namedRoute) bool { return r.Name == pattern })
	}
	return slices.ContainsFunc(i.Routes, func(r namedRoute) bool { return r.Topic == topic }) ||
		topic == ownTopic && slices.ContainsFunc(i.Patterns, unrouted)
}
