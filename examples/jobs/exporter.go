package main

import (
	"context"
	"strings"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

type renderFunc func(ctx context.Context, page int) (string, error)

// Exporter is the side of the workers.
type Exporter struct {
	db     *gorm.DB // from Store.ContextDB
	render renderFunc
}

// Subscriptions gives each topic its own workers, so that an urgent export never waits for the others.
func (e Exporter) Subscriptions() []subscribe.Subscription {
	attempts := subscribe.FailedRetryCount(4) // asynq's MaxRetry(3)
	return []subscribe.Subscription{
		subscribe.To(topicUrgent, e.Run, subscribe.OwnWorkers(), subscribe.Concurrency(3), attempts),
		subscribe.To(topicBulk, e.Run, subscribe.OwnWorkers(), subscribe.Concurrency(1), attempts),
	}
}

// Run is the handler. It has no open transaction while it renders.
func (e Exporter) Run(ctx context.Context, id string) error {
	outside := e.db.WithContext(cap.ContextWithTx(ctx, cap.NoTx)) // these statements commit at once
	var result strings.Builder
	for page := 1; ; page++ {
		var export Export
		if err := outside.Take(&export, "id = ?", id).Error; err != nil {
			return err
		}
		if export.State == Cancelled {
			return nil
		}
		if page > export.Pages {
			return e.finish(ctx, id, result.String())
		}
		text, err := e.render(ctx, page)
		if err != nil {
			return err
		}
		result.WriteString(text)
		if err := outside.Model(&export).Update("rendered", page).Error; err != nil {
			return err
		}
	}
}

// finish begins the handler's transaction, so the result commits with the job's success. A cancellation
// that has come meanwhile wins.
func (e Exporter) finish(ctx context.Context, id, result string) error {
	return e.db.WithContext(ctx).Where("id = ? AND state = ?", id, Open).Updates(&Export{State: Done, Result: result}).Error
}
