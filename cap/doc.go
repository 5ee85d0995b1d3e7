// Package cap publishes messages in your own database transaction, and handles them with exactly-once effects.
//
// A service that saves an order and then sends a message can crash in between, and a service that gets a
// message twice can charge twice. [Publish] therefore writes the message to a table (the outbox) in the
// order's transaction, and a [Bus] sends it after the commit. The receiving bus stores the message (the inbox),
// drops duplicates and calls your handler, with retries.
//
// The code below is one small service. It runs without a server as the example "Shop" of
// [github.com/capbus/gocap/storage/sqlite].
//
// # Publishing
//
// The message is sent if and only if the transaction commits. [Tx] lists the other kinds of transactions.
//
//	type Order struct{ ID string }
//
//	func placeOrder(ctx context.Context, db *gorm.DB, order Order) error {
//		return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
//			if err := tx.Create(&order).Error; err != nil {
//				return err
//			}
//			return cap.Publish(ctx, tx, "order.placed", order)
//		})
//	}
//
// Options give a message a key ([WithKey]), a delay ([WithDelay]) or an id ([WithID]). A [Topic] lets the compiler
// check that publishers and handlers agree on the message's type.
//
// # Handling a message exactly once
//
// A handler runs until it returns nil, or until its attempts are used up. The bus records its success in the
// inbox transaction. Statements on [github.com/capbus/gocap/storage/gormstore.Store.ContextDB] join that transaction through the
// handler's context, so they take effect exactly once:
//
//	type Charge struct{ OrderID string }
//
//	type Billing struct{ db *gorm.DB } // db is from ContextDB
//
//	func (b Billing) Charge(ctx context.Context, order Order) error {
//		// An error rolls the charge back and causes a retry.
//		return b.db.WithContext(ctx).Create(&Charge{OrderID: order.ID}).Error
//	}
//
// To publish in the inbox transaction, call [Publish] with the handler's context and a nil tx. Other effects, such as
// a call to a payment gateway, can repeat; see [github.com/capbus/gocap/idempotency].
//
// # Running a bus
//
// Call [Subscribe] at program start. [New] then joins a storage and a transport, and [Bus.Start] begins to
// send and handle messages. Call [Bus.Stop] before the program exits, or use [Bus.Run]. With fx, use [Module].
//
//	func startBus(ctx context.Context, store *gormstore.Store) (*cap.Bus, error) {
//		billing := Billing{db: store.ContextDB()}
//		cap.Subscribe("order.placed", billing.Charge)
//
//		queue := memqueue.New(memqueue.Config{}) // or a broker, such as rabbitmq.New
//		bus, err := cap.New(cap.Options{Storage: store, Transport: queue, DefaultGroupName: "shop"})
//		if err != nil {
//			return nil, err
//		}
//		return bus, bus.Start(ctx) // creates gocap's tables
//	}
//
// The store comes from [github.com/capbus/gocap/storage/postgres.Open], from its counterpart for another
// database, or from [github.com/capbus/gocap/storage/gormstore.New] with your own *gorm.DB.
//
// A service handles a publisher's messages with the same key ([WithKey]) one after another, also across its
// handlers, and others in parallel. Package [subscribe] has the options for other orders.
//
// # Testing
//
// [github.com/capbus/gocap/cap/captest.Disturb] repeats and reorders the messages of a test.
// This test would fail if the handler wrote outside the inbox transaction:
//
//	func TestAnOrderIsChargedOnce(t *testing.T) {
//		captest.Disturb(t, func(t *testing.T) {
//			store, err := sqlite.Open(":memory:", sqlite.Config{})
//			if err != nil {
//				t.Fatal(err)
//			}
//			t.Cleanup(func() { _ = store.Close() })
//			db := store.ContextDB()
//			if err := db.AutoMigrate(&Order{}, &Charge{}); err != nil {
//				t.Fatal(err)
//			}
//			bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store },
//				subscribe.To("order.placed", Billing{db: db}.Charge))
//			cap.SetDefault(bus) // for the cap.Publish in placeOrder
//
//			if err := placeOrder(t.Context(), db, Order{ID: "7"}); err != nil {
//				t.Fatal(err)
//			}
//			captest.RequireHandled(t, bus)
//			if n := db.Find(&[]Charge{}).RowsAffected; n != 1 {
//				t.Errorf("got %d charges, want 1", n)
//			}
//		})
//	}
//
// # Further reading
//
//   - [Getting started] builds two services on PostgreSQL and RabbitMQ.
//   - [Concepts] explains groups, subscriptions and the states of a message.
//   - [Guarantees] lists each promise and its exceptions.
//   - The [manual] has all guides, and a runbook.
//
// The other examples on this page keep their messages in memory, so that importing cap downloads no database driver.
//
// [Getting started]: https://github.com/capbus/gocap/blob/main/docs/getting-started.md
// [Concepts]: https://github.com/capbus/gocap/blob/main/docs/concepts.md
// [Guarantees]: https://github.com/capbus/gocap/blob/main/docs/guarantees.md
// [manual]: https://github.com/capbus/gocap/blob/main/docs/README.md
package cap
