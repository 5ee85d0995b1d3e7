package main

import (
	"context"
	"errors"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
)

// One handler serves both topics.
const (
	topicBulk   = "export.bulk"
	topicUrgent = "export.urgent"
)

// State is what a client sees of an export.
type State string

// The states of an export. Failed is not stored; Status reads it from the message.
const (
	Open      State = "open"
	Done      State = "done"
	Cancelled State = "cancelled"
	Failed    State = "failed"
)

// Export is a job with its progress and its result. Its ID is also that of its message.
type Export struct {
	ID       string `json:"id"`
	State    State  `json:"state"`
	Pages    int    `json:"pages"`
	Rendered int    `json:"rendered"`
	Result   string `json:"result,omitempty"`
}

// Exports is the side of the API. It needs no running bus.
type Exports struct {
	db  *gorm.DB // from Store.ContextDB
	bus *cap.Bus
}

// Request stores an export with its job, unless the user has sent the same key before.
func (e Exports) Request(ctx context.Context, user, key string, pages int, urgent bool) (id string, err error) {
	topic := topicBulk
	if urgent {
		topic = topicUrgent
	}
	id = cap.IDFor(topicBulk, user, key) // for both topics, because they are one kind of job
	return id, e.bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		var known int64 // the row outlasts the message, so the key holds for as long as the export exists
		if err := e.db.WithContext(ctx).Model(&Export{}).Where("id = ?", id).Count(&known).Error; err != nil || known > 0 {
			return err
		}
		err := e.bus.Publish(ctx, tx, topic, id, cap.WithID(id))
		if errors.Is(err, cap.ErrDuplicate) { // a concurrent request was first
			return nil
		}
		if err != nil {
			return err
		}
		return e.db.WithContext(ctx).Create(&Export{ID: id, State: Open, Pages: pages}).Error
	})
}

// Status returns gorm.ErrRecordNotFound for an unknown id.
func (e Exports) Status(ctx context.Context, id string) (Export, error) {
	var export Export
	if err := e.db.WithContext(ctx).Take(&export, "id = ?", id).Error; err != nil || export.State != Open {
		return export, err
	}
	op, err := e.bus.Operator()
	if err != nil {
		return export, err
	}
	failed, err := op.List(ctx, operator.Filter{Box: operator.Received, MessageID: id, States: []operator.State{operator.Failed}}, operator.Page{})
	if len(failed.Messages) > 0 {
		export.State = Failed
	}
	return export, err
}

// Cancel marks an open export as cancelled, which its handler reads before each page. That works
// wherever the job is, and leaves no failed message.
func (e Exports) Cancel(ctx context.Context, id string) error {
	return e.db.WithContext(ctx).Model(&Export{}).Where("id = ? AND state = ?", id, Open).Update("state", Cancelled).Error
}
