package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const floodingTenant = "megacorp"

var errMailDown = errors.New("mail provider: 503 Service Unavailable")

// newBus returns a service that renders reports and mails them. Its mail provider begins with an
// outage. It calls rendered for the reports that are not part of the flood.
func newBus(outage time.Duration, rendered func(tenant string, waited time.Duration)) (*cap.Bus, error) {
	render := func(ctx context.Context, requested time.Time) error {
		time.Sleep(100 * time.Millisecond)
		if tenant := cap.TenantFromContext(ctx); tenant != floodingTenant {
			rendered(tenant, time.Since(requested))
		}
		return cap.Publish(ctx, nil, "report.ready", "report.pdf") // it inherits the tenant
	}
	recovers := time.Now().Add(outage)
	mail := func(context.Context, string) error {
		if time.Now().Before(recovers) {
			return errMailDown
		}
		return nil
	}
	return cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		TenantHeader: "tenant", Concurrency: 4,
		Subscriptions: []subscribe.Subscription{
			subscribe.To("report.requested", render, subscribe.Group("reports")),
			subscribe.To("report.ready", mail, subscribe.Group("mail"),
				subscribe.CircuitBreaker(subscribe.BreakerConfig{MaxProbeInterval: 5 * time.Second})),
		},
	})
}

// sendRequests publishes the flood, and then a request of another tenant every two seconds until ctx ends.
func sendRequests(ctx context.Context, bus *cap.Bus, flood int) error {
	request := func(tenant string, n int) error {
		requests := slices.Repeat([]cap.Outgoing{{Topic: "report.requested", Msg: time.Now()}}, n)
		return bus.PublishMany(cap.ContextWithTenant(context.WithoutCancel(ctx), tenant), cap.NoTx, requests...)
	}
	err := request(floodingTenant, flood)
	for i := 0; err == nil; i++ {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(2 * time.Second):
			err = request([]string{"acme", "zeta"}[i%2], 1)
		}
	}
	return err
}
