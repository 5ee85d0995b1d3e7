package processor

import (
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// NewAlso returns a NeedRetry for an additional version, with the same taker and
// in-flight set. It notices free capacity only every PollInterval.
func NewAlso(cfg NeedRetryConfig, renewer *engine.Renewer) *NeedRetry {
	cfg.Renewer = renewer
	cfg.Taker = unsignalled{cfg.Taker}
	return NewNeedRetry(cfg)
}

// NewAlsoOrder returns the poller for an additional version's rows with a key, with the same taker and in-flight set. It
// notices free capacity only every PollInterval.
func NewAlsoOrder(cfg OrderConfig, renewer *engine.Renewer) *Order {
	cfg.Renewer = renewer
	cfg.Taker = unsignalledKeys{cfg.Taker}
	return NewOrder(cfg)
}

// unsignalled hides a taker's capacity signal, which only one poller may consume.
type unsignalled struct{ Taker }

func (unsignalled) Freed() <-chan struct{} { return nil }

// Room implements Taker: half of it, so that rows of other versions do not hold
// up the bus's own.
func (u unsignalled) Room() []storage.Lane {
	queues := u.Taker.Room()
	for i := range queues {
		queues[i].Limit = (queues[i].Limit + 1) / 2
	}
	return queues
}

// unsignalledKeys is unsignalled for rows with a key.
type unsignalledKeys struct{ KeyTaker }

func (unsignalledKeys) KeysFreed() <-chan struct{} { return nil }

// KeyRoom implements KeyTaker: half of it.
func (u unsignalledKeys) KeyRoom() []KeyLane {
	queues := u.KeyTaker.KeyRoom()
	for i := range queues {
		queues[i].Limit = (queues[i].Limit + 1) / 2
	}
	return queues
}
