package groupdef

import (
	"strings"

	"github.com/capbus/gocap/internal/metadata"
)

// BroadcastSuffix ends the name of every group of subscribe.Broadcast.
const BroadcastSuffix = ".broadcast"

// IsBroadcast reports whether the group has a subscription of this name with subscribe.Broadcast.
func (g *Group) IsBroadcast(subscriber string) bool {
	s := g.Subscription(subscriber)
	return s != nil && s.Relays && s.Name != metadata.ShardForwarder && strings.HasSuffix(g.Name, BroadcastSuffix)
}
