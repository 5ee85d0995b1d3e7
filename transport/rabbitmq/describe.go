package rabbitmq

import (
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/util/shell"
	"github.com/capbus/gocap/transport"
)

// DescribeQueue implements transport.QueueDescriber. The bindings of an adopted queue may belong to its former
// service, and a later release no longer has the configuration that would find them.
func (t *Transport) DescribeQueue(src transport.Source) transport.QueueDescription {
	var queues []string
	for _, p := range t.split(src) {
		queues = append(queues, p.cfg.queueName(src.Group))
	}
	c := t.cfg
	isAdopted := c.Queues[src.Group] != "" || c.Queue == AsIs || c.WatermillQueues || len(c.Routes) > 0
	d := transport.QueueDescription{Name: strings.Join(queues, ", "), Unbinds: !isAdopted && !slices.ContainsFunc(src.Topics, c.leavesToBuilder)}
	if src.Retry != nil {
		queues = append(queues, retryQueue(queues[0]), parkedQueue(queues[0]))
	}
	for _, queue := range queues {
		d.Delete = append(d.Delete, shell.Command("rabbitmqctl", "delete_queue", "--vhost", c.vhost(), queue))
	}
	return d
}
