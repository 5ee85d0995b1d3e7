package rocketmq

import (
	"github.com/capbus/gocap/internal/util/shell"
	"github.com/capbus/gocap/transport"
)

// DescribeQueue implements transport.QueueDescriber. A consumer group falls behind until it is deleted.
func (t *Transport) DescribeQueue(src transport.Source) transport.QueueDescription {
	name := t.consumerGroup(src.Group)
	return transport.QueueDescription{
		Name:   name,
		Delete: []string{shell.Command("mqadmin", "deleteSubGroup", "--groupName", name, "--removeOffset", "true") + ` --clusterName "$CLUSTER"`},
	}
}
