package nats

import (
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"
)

// acceptLoss names sync_interval, which only the system account can see.
const acceptLoss = "or set Config.AllowLoss, with which one replica is safe only on file storage with the default persist_mode, " +
	"and with `sync_interval: always` in the server's configuration"

var errOneReplica = setupError{errors.New("the server or the account allows only one replica, so a power failure could lose confirmed messages; " +
	"use a cluster of three nodes and an account that may have three replicas, " + acceptLoss)}

// checkDurability refuses a stream that loses confirmed messages in a power failure.
func (c Config) checkDurability(stream jetstream.StreamConfig) error {
	// The server changes neither the storage nor the persist_mode of a stream.
	const replace = "once its messages are handled, create it again with three replicas, file storage and the default persist_mode, "
	switch {
	case c.AllowLoss:
		return nil
	case stream.Storage == jetstream.MemoryStorage:
		return fmt.Errorf("stream %s has memory storage, so a restart can lose confirmed messages; %s", stream.Name, replace+acceptLoss)
	case stream.PersistMode == jetstream.AsyncPersistMode:
		return fmt.Errorf("stream %s has persist_mode async, so a crash loses confirmed messages; %s", stream.Name, replace+acceptLoss)
	case stream.Replicas < 2:
		return fmt.Errorf("stream %s has one replica, so a power failure can lose confirmed messages; "+
			"on a cluster of three nodes, run `nats stream edit %[1]s --replicas 3`, %s", stream.Name, acceptLoss)
	}
	return nil
}
