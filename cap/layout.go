package cap

import (
	"fmt"

	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/subscribe"
)

// checkLayout refuses subscriptions whose default order would silently end at each topic, although the
// transport could keep it. o has its defaults.
func checkLayout(o *Options, subs []subscribe.Subscription) error {
	if o.OrderPerTopic || o.Transport == nil || len(subs) == 0 {
		return nil
	}
	traits := o.Transport.Traits()
	if traits.SharedTopicSetting == "" {
		return nil
	}
	harm := hidden.Of(o.Registry).OrderAcrossTopics(subs, o.DefaultGroupName, traits.Wildcards)
	if harm == "" {
		return nil
	}
	return &FieldError{Field: "OrderPerTopic", Problem: fmt.Sprintf("the transport orders each topic by itself, so %s, as a refund before its charge. "+
		"To keep a key's order across topics, set %s in all services before their first message. To accept an order only within each topic, "+
		"set Options.OrderPerTopic. A service without keys, or with only foreign producers, just sets that option, and so does one that "+
		"already runs on separate topics; see docs/transports.md#one-topic-or-many", harm, traits.SharedTopicSetting)}
}
