package dashboard

import (
	"cmp"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

// flowNode is a message, whose children are its groups, or a group, whose children are the
// messages that it published.
type flowNode struct {
	MessageID      string // empty for a group
	Title, Service string
	Subscriber     string            // see operator.Delivery
	Row            *operator.Message // nil if none was found
	Current        bool              // the page is about Row
	BrokerRetry    bool
	Stopped        bool
	Paused         bool // as in operator.Delivery, but only if the message was sent
	Pause          *operator.Pause
	Children       []*flowNode
}

func newNode(title string, row, current *operator.Message) *flowNode {
	n := &flowNode{Title: title, Row: row}
	if row != nil {
		n.Service = row.Service
		n.Current = row.Box == current.Box && row.ID == current.ID
	}
	return n
}

func stepNode(s *operator.Step, current *operator.Message) *flowNode {
	step := newNode(cmp.Or(s.Topic, s.MessageID), s.Published, current)
	step.MessageID = s.MessageID
	sent := s.Published == nil || s.Published.State == operator.Succeeded && !s.Published.Expired
	for _, d := range s.Deliveries {
		group := newNode(d.Group, d.Received, current)
		group.Subscriber = d.Subscriber
		if d.Received != nil && d.Received.Topic != s.Topic { // another framework has used the id twice
			group.Title += " · " + d.Received.Topic
		}
		group.Service = d.Service
		group.BrokerRetry = d.BrokerRetry
		group.Stopped = d.Stopped
		group.Paused = d.Paused && sent
		group.Pause = d.Pause
		for _, effect := range d.Caused {
			group.Children = append(group.Children, stepNode(effect, current))
		}
		step.Children = append(step.Children, group)
	}
	return step
}

// Took is the time from storing the row to its success or last failure, or 0 before either.
func (n *flowNode) Took() time.Duration {
	return max(cmp.Or(n.Row.SucceededAt, n.Row.FailedAt).Sub(n.Row.AddedAt), 0)
}

// Unfinished reports whether a row of the tree can still change, or a group can still get one. n may be nil.
func (n *flowNode) Unfinished() bool {
	if n == nil {
		return false
	}
	awaitsRow := n.Row == nil && n.MessageID == "" && !n.BrokerRetry
	return awaitsRow || n.Row != nil && !n.Row.Finished() || slices.ContainsFunc(n.Children, (*flowNode).Unfinished)
}

// find returns the node of a message, or nil. n may be nil.
func (n *flowNode) find(messageID string) *flowNode {
	if n == nil || n.MessageID == messageID {
		return n
	}
	for _, child := range n.Children {
		if found := child.find(messageID); found != nil {
			return found
		}
	}
	return nil
}
