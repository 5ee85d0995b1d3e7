package nats

import (
	"slices"

	"github.com/capbus/gocap/internal/util/shell"
	"github.com/capbus/gocap/transport"
)

// DescribeQueue implements transport.QueueDescriber. Unbind cannot remove the last topic of a consumer.
func (t *Transport) DescribeQueue(src transport.Source) transport.QueueDescription {
	d := transport.QueueDescription{Name: consumerName(src.Group)}
	parts, _ := t.split(src) // Declare has reported an error
	for part := range parts {
		d.Delete = append(d.Delete,
			shell.Command("nats", "consumer", "rm", part.cfg.Stream, d.Name),
			shell.Command("nats", "kv", "del", part.bucketName(), keyGroup+d.Name))
	}
	slices.Sort(d.Delete)
	return d
}
