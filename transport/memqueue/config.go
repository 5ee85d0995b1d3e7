package memqueue

import (
	"errors"
	"time"
)

// Config configures a Queue. The zero value is ready to use.
type Config struct {
	// ConfirmTimeout bounds how long Send waits for acks. Defaults to 30 s.
	ConfirmTimeout time.Duration
	// Linger is how long a group outlives its last receiver. Sends wait meanwhile, so a
	// restarting consumer misses nothing. If negative, a group ends with its last receiver,
	// and a declared group waits indefinitely for its first. Defaults to 5 s.
	Linger time.Duration
}

func (c Config) withDefaults() Config {
	if c.ConfirmTimeout == 0 {
		c.ConfirmTimeout = 30 * time.Second
	}
	if c.Linger == 0 {
		c.Linger = 5 * time.Second
	}
	return c
}

func (c Config) validate() error {
	if c.ConfirmTimeout < 0 {
		return errors.New("memqueue: ConfirmTimeout is negative; no Send could be confirmed")
	}
	return nil
}
