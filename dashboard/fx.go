//go:build !capnofx

package dashboard

import (
	"slices"

	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
)

// Module is a constructor for fx.Provide. It builds the Dashboard of the application's
// bus from a supplied Config, and closes it when the application stops. In Config.Services, the
// first entry with only a name stands for that bus.
func Module(lc fx.Lifecycle, bus *cap.Bus, cfg Config) (*Dashboard, error) {
	if i := slices.IndexFunc(cfg.Services, func(s Service) bool { return s.Bus == nil && s.Storage == nil }); i >= 0 {
		cfg.Services = slices.Clone(cfg.Services)
		cfg.Services[i].Bus = bus
	} else if cfg.Bus == nil && cfg.Storage == nil && len(cfg.Services) == 0 {
		cfg.Bus = bus
	}
	d, err := New(cfg)
	if err == nil {
		lc.Append(fx.StopHook(d.Close))
	}
	return d, err
}
