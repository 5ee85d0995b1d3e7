// Package longjob shows a handler that works for a long time and reports its progress. docs/repositories.md
// explains it, and integration/repositories tests it on PostgreSQL, MariaDB and SQLite.
package longjob

import (
	"context"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
)

// Topic is that of the messages for Importer.Run.
const Topic = "import.requested"

// Import is a job. Its ID is also that of its message.
type Import struct {
	ID    string `gorm:"size:36"`
	Pages int
	Done  bool
	Lines []Line
}

// Line is the result of one page.
type Line struct {
	ID       int64
	ImportID string `gorm:"size:36"`
	Text     string
}

// Progress has a table without foreign keys, so the handler's transaction never locks its rows.
type Progress struct {
	ID      string `gorm:"size:36"`
	Fetched int
}

// Importer runs imports.
type Importer struct {
	DB    *gorm.DB // from Store.ContextDB
	Fetch func(ctx context.Context, page int) (string, error)
}

// Request stores a job with its message, and returns its id.
func (im Importer) Request(ctx context.Context, bus *cap.Bus, pages int) (id string, err error) {
	id = cap.NewID()
	return id, bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		if err := im.DB.WithContext(ctx).Create(&Import{ID: id, Pages: pages}).Error; err != nil {
			return err
		}
		return bus.Publish(ctx, tx, Topic, id, cap.WithID(id))
	})
}

// Run is the handler. It has no open transaction during the slow calls.
func (im Importer) Run(ctx context.Context, id string) error {
	outside := im.DB.WithContext(cap.ContextWithTx(ctx, cap.NoTx))
	var job Import
	if err := outside.Take(&job, "id = ?", id).Error; err != nil {
		return err
	}
	var lines []Line
	for page := range job.Pages {
		text, err := im.Fetch(ctx, page)
		if err != nil {
			return err
		}
		lines = append(lines, Line{ImportID: id, Text: text})
		if err := outside.Save(&Progress{ID: id, Fetched: page + 1}).Error; err != nil {
			return err
		}
	}
	// The transaction begins here, and commits with the message's success.
	if err := im.DB.WithContext(ctx).CreateInBatches(lines, 500).Error; err != nil {
		return err
	}
	return im.DB.WithContext(ctx).Model(&job).Update("done", true).Error
}

// Status is what a client sees of a job.
type Status struct {
	Fetched, Pages int
	Done           bool
	Failed         bool // permanently
}

// Status returns gorm.ErrRecordNotFound for an unknown id.
func (im Importer) Status(ctx context.Context, op *operator.Operator, id string) (Status, error) {
	var job Import
	if err := im.DB.WithContext(ctx).Take(&job, "id = ?", id).Error; err != nil {
		return Status{}, err
	}
	var progress Progress
	if err := im.DB.WithContext(ctx).Find(&progress, "id = ?", id).Error; err != nil {
		return Status{}, err
	}
	failed, err := op.List(ctx, operator.Filter{Box: operator.Received, MessageID: id, States: []operator.State{operator.Failed}}, operator.Page{})
	return Status{Fetched: progress.Fetched, Pages: job.Pages, Done: job.Done, Failed: len(failed.Messages) > 0}, err
}
