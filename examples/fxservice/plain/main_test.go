package main

import (
	"context"
	"testing"
	"time"

	"github.com/capbus/gocap/examples/fxservice/services"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

// TestWithoutFx: the services work as they do with fx, and everything is closed
// when they end.
func TestWithoutFx(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	examplelog.Check(t, examplelog.Capture())
	ctx, end := context.WithTimeout(t.Context(), 2*time.Minute)
	defer end()
	opened := map[string]*gormstore.Store{}
	place := services.Files(t.TempDir())
	open := place.Open
	place.Open = func(service string) (store *gormstore.Store, err error) {
		store, err = open(service)
		opened[service] = store
		return store, err
	}
	var all []services.Withdrawal
	err := run(ctx, place, func(ctx context.Context, shop *services.Shop, coupons *services.Coupons) error {
		defer end() // as Ctrl-C
		if err := services.Demo(ctx, shop, coupons); err != nil {
			return err
		}
		var err error
		testwait.NewBudget(testwait.Timeout).Poll(func() bool {
			err = opened["shop"].DB().Find(&all).Error
			return err != nil || len(all) > 0
		})
		return err
	})
	if err != nil || len(all) != 1 || all[0].Number != 3 {
		t.Errorf("the shop has heard of %v, want three coupons, once; %v", all, err)
	}
	for name, store := range opened {
		if err := store.DB().Exec("SELECT 1").Error; err == nil {
			t.Errorf("the database of %s is open after the end", name)
		}
	}
}
