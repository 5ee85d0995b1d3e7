// Package gocap provides reliable messages between Go services. You publish a message in
// your own database transaction (the outbox), and gocap sends it after the commit. The
// receiving service stores it (the inbox) and calls your handler, with retries.
//
// Applications import [github.com/capbus/gocap/cap]. This package holds [Options], which
// cap aliases.
//
// # A program
//
// This program needs no server. It logs "handled: lamp", and runs until Ctrl-C.
//
//	package main
//
//	import (
//		"context"
//		"log"
//		"os"
//		"os/signal"
//
//		"gorm.io/gorm"
//
//		"github.com/capbus/gocap/cap"
//		"github.com/capbus/gocap/storage/sqlite"
//		"github.com/capbus/gocap/transport/memqueue"
//	)
//
//	type Listing struct{ Title string }
//
//	func main() {
//		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
//		defer stop()
//
//		store, err := sqlite.Open("hello.db", sqlite.Config{})
//		check(err)
//		defer store.Close()
//		db := store.ContextDB() // runs each statement in the transaction of its context
//		check(db.AutoMigrate(&Listing{}))
//
//		cap.Subscribe("product.added", func(ctx context.Context, name string) error {
//			log.Println("handled:", name)
//			// The row is written exactly once: an error rolls it back and causes a retry.
//			return db.WithContext(ctx).Create(&Listing{Title: name}).Error
//		})
//
//		queue := memqueue.New(memqueue.Config{})
//		bus, err := cap.New(cap.Options{Storage: store, Transport: queue, DefaultGroupName: "shop"})
//		check(err)
//		check(bus.Start(ctx)) // creates gocap's tables
//
//		check(db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
//			// Write your own rows here. The message is sent only if tx commits.
//			return cap.Publish(ctx, tx, "product.added", "lamp")
//		}))
//
//		<-ctx.Done()
//		check(bus.Stop(context.Background()))
//	}
//
//	func check(err error) {
//		if err != nil {
//			log.Fatal(err)
//		}
//	}
//
// Messages that you publish with the same cap.WithKey are handled one after another, also across a service's
// handlers, and others in parallel. Test your handlers under repeats and overtaking with
// [github.com/capbus/gocap/cap/captest.Disturb].
//
// # Packages
//
//   - [github.com/capbus/gocap/cap] has the bus, Publish and Subscribe.
//   - [github.com/capbus/gocap/subscribe] has the options and middleware of subscriptions.
//   - The packages under [github.com/capbus/gocap/storage] keep the outbox and the inbox in
//     PostgreSQL, MySQL, MariaDB, SQLite or MongoDB.
//   - The packages under [github.com/capbus/gocap/transport] carry messages through RabbitMQ,
//     Kafka, NATS, Redis, Pulsar, RocketMQ, SNS and SQS, a SQL database, Watermill, or within a process.
//   - The packages under [github.com/capbus/gocap/codec] encode and encrypt bodies.
//   - [github.com/capbus/gocap/saga] runs steps in several services that end all done or all undone.
//   - [github.com/capbus/gocap/idempotency] protects effects outside the inbox transaction.
//   - [github.com/capbus/gocap/operator], [github.com/capbus/gocap/dashboard] and
//     [github.com/capbus/gocap/cmd/gocap] inspect and repair messages.
//   - [github.com/capbus/gocap/cap/caphealth] serves health probes, and
//     [github.com/capbus/gocap/cap/capotel] adds OpenTelemetry.
//   - [github.com/capbus/gocap/cap/captest] runs a bus in your tests.
//
// The [manual] has a tutorial, the guarantees and a runbook.
//
// [manual]: https://github.com/capbus/gocap/blob/main/docs/README.md
package gocap
