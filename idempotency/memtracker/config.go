package memtracker

import (
	"errors"
	"time"
)

// DefaultRetention is the default of Config.Retention.
const DefaultRetention = 24 * time.Hour

// Config configures a Tracker. The zero value is ready to use.
type Config struct {
	// Retention is how long a processed key is kept. Each uses its length plus about 100
	// bytes. Defaults to 24 h.
	Retention time.Duration
}

// Validate reports every value that cannot be used.
func (c Config) Validate() error {
	if c.Retention < 0 {
		return errors.New("memtracker: Config.Retention is negative; 0 is the default of 24 h")
	}
	return nil
}
