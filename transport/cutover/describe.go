package cutover

import (
	"slices"
	"strings"

	"github.com/capbus/gocap/transport"
)

// DescribeQueue implements transport.QueueDescriber for the queues in both brokers. Neither is unbound.
func (t *Transport) DescribeQueue(src transport.Source) (both transport.QueueDescription) {
	var names []string
	for _, s := range t.sides() {
		d := transport.QueueDescription{Name: src.Group}
		if describer, ok := transport.As[transport.QueueDescriber](s.Transport); ok {
			d = describer.DescribeQueue(src)
		}
		names = append(names, d.Name)
		both.Delete = append(both.Delete, d.Delete...)
	}
	both.Name = strings.Join(slices.Compact(names), ", ")
	return both
}
