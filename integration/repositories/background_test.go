package repositories

import (
	"context"
	"sync"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
)

// pausingItem stops gorm between its insert and its commit.
type pausingItem struct {
	N     int
	pause func()
}

func (*pausingItem) TableName() string { return "items" }

func (i *pausingItem) AfterCreate(*gorm.DB) error {
	i.pause()
	return nil
}

func TestErrorNamesAGoroutineThatOutlivesItsHandler(t *testing.T) {
	t.Parallel()
	s := newSite(t, "postgres")
	s.start(harness.Subscribe("once", func(ctx context.Context, _ int) error { return (*s.work.Load())(ctx) }, subscribe.FailedRetryCount(1)))
	var background sync.WaitGroup
	written, resume := make(chan struct{}), make(chan struct{})
	pause := func() {
		written <- struct{}{}
		<-resume
	}
	createInBackground := func(ctx context.Context, n int) error {
		background.Go(func() { s.gorm.WithContext(context.WithoutCancel(ctx)).Create(&pausingItem{N: n, pause: pause}) })
		<-written
		return nil
	}
	s.handle("once", func(ctx context.Context) error { return createInBackground(ctx, 1) })
	s.expect("in the transaction", "wait for that goroutine or give it cap.ContextWithTx(ctx, cap.NoTx)")
	s.handle("once", func(ctx context.Context) error { return createInBackground(cap.ContextWithTx(ctx, cap.NoTx), 2) })
	s.expect("with NoTx", "")
	close(resume)
	background.Wait()
	s.expect("after both goroutines", "", 2)
}
