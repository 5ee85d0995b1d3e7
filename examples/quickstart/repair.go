package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/subscribe"
)

// Newsletter passes through several groups and fails permanently in the last, so that the
// dashboard has a flow to draw and something to repair. Its row remembers that it has failed once.
type Newsletter struct {
	ID      int64  `json:"id"`
	Subject string `json:"subject"`
	Bounced bool   `json:"-"`
}

func subscribeMail(db *gorm.DB) {
	cap.Subscribe("newsletter.written", func(ctx context.Context, n Newsletter) error {
		return cap.Publish(ctx, nil, "newsletter.rendered", n) // in the inbox transaction
	}, subscribe.Group("layout"))
	cap.Subscribe("newsletter.*", func(context.Context, Newsletter) error { return nil }, subscribe.Group("archive"))
	cap.Subscribe("newsletter.rendered", func(ctx context.Context, n Newsletter) error {
		ctx = cap.ContextWithTx(ctx, cap.NoTx) // this write is meant to survive the failure
		first := db.WithContext(ctx).Model(&n).Where("NOT bounced").Update("bounced", true)
		if first.RowsAffected > 0 {
			return subscribe.Reject(errors.New("the mail server refused the login (on purpose: retry it in the dashboard)"))
		}
		return first.Error
	}, subscribe.Group("mail"))
}

// writeNewsletter publishes one newsletter per database.
func writeNewsletter(ctx context.Context, db *gorm.DB) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		n := Newsletter{ID: 1, Subject: "The shop is open"}
		if created := tx.FirstOrCreate(&n); created.Error != nil || created.RowsAffected == 0 {
			return created.Error
		}
		return cap.Publish(ctx, tx, "newsletter.written", n)
	})
}

// localUser admits everyone on this machine, whatever -addr is. A real service checks a
// login: behind a proxy, every request can look local.
func localUser(r *http.Request) dashboard.User {
	for _, address := range []string{r.RemoteAddr, r.Host} {
		if host := (&url.URL{Host: address}).Hostname(); host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return dashboard.User{}
		}
	}
	return dashboard.User{Name: "local", Role: dashboard.Operator}
}
