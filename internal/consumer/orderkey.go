package consumer

import (
	"strings"

	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// The rows of a sequential subscription have a derived key. These values are part of the stored format.
const (
	// sequencePrefix is followed by the partition, if the transport has partitions.
	sequencePrefix = "gocap-sequence:"
	afterSequences = "gocap-sequence;" // sorts directly after all keys with that prefix
	// unknownSequence is for a stored message that moves to the subscription, and whose partition is unknown.
	unknownSequence = "gocap-sequence"
)

// orderKeys are the keys by which subscriptions can order a message.
type orderKeys struct {
	message  string // the sender's; may be empty
	sequence string // derived from where the broker has kept it
}

// of returns the key of a subscription's row.
func (k orderKeys) of(rt *Route) string {
	switch {
	case rt.Sequential:
		return k.sequence
	case rt.Ordered:
		return ids.Short(k.message)
	}
	return ""
}

// keysOfDelivery takes the message as identified, because Options.MapForeign may have given it a key.
func (g *group) keysOfDelivery(d transport.Delivery, identified *transport.Message) orderKeys {
	keys := orderKeys{identified.Headers[transport.HeaderKey], sequencePrefix}
	if !g.partitioned {
		return keys
	}
	partition := d.Message().Headers[transport.HeaderKey]
	if p, ok := d.(transport.PartitionedDelivery); ok {
		partition = p.Partition()
	}
	if len(sequencePrefix)+len(partition) > storage.MaxKeyBytes {
		partition = storage.ID(ids.Derived(partition)).String()
	}
	keys.sequence += partition
	return keys
}

func (g *group) keysOfRow(rec *storage.Record) orderKeys {
	keys := orderKeys{identity.Message(rec).Headers[transport.HeaderKey], sequencePrefix}
	if strings.HasPrefix(rec.Key, sequencePrefix) {
		keys.sequence = rec.Key
	} else if g.partitioned {
		keys.sequence = unknownSequence
	}
	return keys
}
