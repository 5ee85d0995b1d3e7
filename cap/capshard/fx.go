//go:build !capnofx

package capshard

import (
	"slices"

	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// ModuleParams is what Module takes from the container.
type ModuleParams struct {
	fx.In

	Lifecycle     fx.Lifecycle
	Config        Config
	Subscriptions []subscribe.Subscription `group:"cap.subscriptions"`
	Schedules     []cap.Schedule           `group:"cap.schedules"`
}

// Module is a constructor for fx.Provide, in place of cap.Module. The Set starts and stops with the
// application if something depends on it, such as fx.Invoke(func(*capshard.Set) {}). Handlers cannot depend
// on it; they publish with cap.Publish.
func Module(p ModuleParams) (*Set, error) {
	opts := &p.Config.Options
	opts.Subscriptions = slices.Concat(opts.Subscriptions, p.Subscriptions)
	opts.Schedules = slices.Concat(opts.Schedules, p.Schedules)
	set, err := New(p.Config)
	if err != nil {
		return nil, err
	}
	p.Lifecycle.Append(fx.Hook{OnStart: set.Start, OnStop: set.Stop})
	return set, nil
}
