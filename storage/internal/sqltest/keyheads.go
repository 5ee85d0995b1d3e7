package sqltest

import (
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
)

// KeyHeadQuery asks for the keys k0, k1 and so on, in the subscription of Incoming and in others on both sides of it.
func KeyHeadQuery(subscribers, keys int) storage.KeyHeadQuery {
	q := storage.KeyHeadQuery{Version: Version, Group: "g", Subscribers: []string{"s"}}
	for n := range subscribers - 1 {
		q.Subscribers = append(q.Subscribers, fmt.Sprint([]string{"r", "t"}[n%2], n))
	}
	slices.Sort(q.Subscribers)
	for n := range keys {
		q.Keys = append(q.Keys, fmt.Sprint("k", n))
	}
	return q
}
