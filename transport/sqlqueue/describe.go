package sqlqueue

import (
	"fmt"

	"github.com/capbus/gocap/transport"
)

// DescribeQueue implements transport.QueueDescriber. Its command is Go code.
func (t *Transport) DescribeQueue(src transport.Source) transport.QueueDescription {
	receiver := "queue"
	if t.version != defaultVersion {
		receiver = fmt.Sprintf("queue.ForVersion(%q).(*sqlqueue.Transport)", t.version)
	}
	return transport.QueueDescription{Name: src.Group, Delete: []string{fmt.Sprintf("%s.DropGroup(ctx, %q)", receiver, src.Group)}, Unbinds: true}
}
