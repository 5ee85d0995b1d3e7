package main

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
)

//nolint:paralleltest // it uses the default bus
func TestTablesStayInStepUnderDisturbances(t *testing.T) {
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		store, err := openStore(":memory:")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = store.Close() })
		db := store.DB()
		handlers := captest.Registered(func() {
			subscribeCoupon(store.ContextDB())
			subscribeFiles(db)
		})
		bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store }, handlers...)
		cap.SetDefault(bus) // the shop calls cap.Publish
		t.Cleanup(func() { cap.SetDefault(nil) })

		products := shop{db}
		tea, first := products.add(t.Context(), "Tea")
		coffee, second := products.add(t.Context(), "Coffee")
		if err := errors.Join(first, second, products.remove(t.Context(), tea.ID)); err != nil {
			t.Fatal(err)
		}
		captest.Advance(t, bus, 5*time.Minute) // past the retries
		captest.RequireHandled(t, bus)

		var withCoupon, withFile []int64
		err = errors.Join(db.Model(&Coupon{}).Pluck("product_id", &withCoupon).Error, db.Model(&File{}).Where("NOT removed").Pluck("product_id", &withFile).Error)
		if !slices.Equal(withCoupon, []int64{coffee.ID}) || !slices.Equal(withFile, []int64{coffee.ID, coffee.ID}) {
			t.Errorf("coupons for %v and files for %v (%v), want them only for %d", withCoupon, withFile, err, coffee.ID)
		}
	})
}
