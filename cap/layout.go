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
		"If the service already runs on these topics, set Options.OrderPerTopic, which accepts that and changes nothing else. "+
		"A service without keys, or with only foreign producers, also just sets it. To keep the order in a new system, "+
		"set %s in all services, including the publishers; see docs/transports.md#one-topic-or-many", harm, traits.SharedTopicSetting)}
}
