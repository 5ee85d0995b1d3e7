//go:build !capnofx

package dashboard

import (
	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
)

// Module is a constructor for fx.Provide. It builds the Dashboard of the application's
// bus from a supplied Config, and closes it when the application stops.
func Module(lc fx.Lifecycle, bus *cap.Bus, cfg Config) (*Dashboard, error) {
	if cfg.Bus == nil && cfg.Storage == nil {
		cfg.Bus = bus
	}
	d, err := New(cfg)
	if err == nil {
		lc.Append(fx.StopHook(d.Close))
	}
	return d, err
}
