package redistracker

import (
	"errors"
	"fmt"
	"time"
)

// Defaults of Config.
const (
	DefaultPrefix    = "cap:processed:"
	DefaultClaim     = 5 * time.Minute
	DefaultRetention = 30 * 24 * time.Hour
)

// Config configures a Tracker. The zero value is ready to use.
type Config struct {
	// Prefix precedes the hexadecimal SHA-256 of each key. Defaults to "cap:processed:".
	Prefix string

	// Claim is the lease on a key in progress. It is not renewed: fn's context ends after
	// 90% of it. After a crash the key is blocked until it expires. Whole milliseconds, at
	// least 10. Defaults to 5 min.
	Claim time.Duration

	// Retention is how long a processed key is kept, in whole milliseconds. Defaults to 30 days, up to which
	// an operator retries a failed message without a confirmation.
	Retention time.Duration
}

// Validate reports every value that cannot be used.
func (c Config) Validate() error {
	var errs []error
	if c.Claim != 0 && c.Claim < 10*time.Millisecond {
		errs = append(errs, fmt.Errorf("redistracker: Config.Claim is %s, less than 10 ms; it must be longer than fn takes", c.Claim))
	}
	if c.Retention != 0 && c.Retention < time.Millisecond {
		errs = append(errs, fmt.Errorf("redistracker: Config.Retention is %s, less than 1 ms; 0 is the default of 30 days", c.Retention))
	}
	return errors.Join(errs...)
}

func (c Config) withDefaults() Config {
	if c.Prefix == "" {
		c.Prefix = DefaultPrefix
	}
	if c.Claim == 0 {
		c.Claim = DefaultClaim
	}
	if c.Retention == 0 {
		c.Retention = DefaultRetention
	}
	return c
}
