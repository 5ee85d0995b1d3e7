// Package gormstore keeps the outbox and the inbox in a SQL database that the application opens with gorm.
// Messages then commit together with your rows, and a handler's writes take effect exactly once.
//
// It supports SQLite 3.35, PostgreSQL 13, MariaDB 10.6, MySQL 8.0 and their later versions, and imports no driver.
// The code below runs without a server as the example "OwnDB" of
// [github.com/capbus/gocap/storage/sqlite].
//
// # Publishing
//
// Pass your transaction to [github.com/capbus/gocap/cap.Publish]. It can be a *gorm.DB or a *sql.Tx.
//
//	type Sale struct{ ID string }
//
//	func recordSale(ctx context.Context, db *gorm.DB, sale Sale) error {
//		return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
//			if err := tx.Create(&sale).Error; err != nil {
//				return err
//			}
//			return cap.Publish(ctx, tx, "sale.recorded", sale)
//		})
//	}
//
// # Handlers with ContextDB
//
// The bus records a handler's success in the inbox transaction. [Store.ContextDB] returns a *gorm.DB whose statements
// join that transaction through the handler's context. Outside a handler they run as usual, so you can give it to
// your existing repositories. [Store.ContextSQLDB] does the same for database/sql, sqlx, sqlc and ent.
//
//	type Invoice struct{ SaleID string }
//
//	func writeInvoices(store *gormstore.Store) subscribe.Subscription {
//		db := store.ContextDB()
//		write := func(ctx context.Context, sale Sale) error {
//			return db.WithContext(ctx).Create(&Invoice{SaleID: sale.ID}).Error
//		}
//		return subscribe.To("sale.recorded", write, subscribe.Group("billing"))
//	}
//
// If the handler returns an error, its writes are rolled back and the message is retried. A statement without the
// handler's context, or on the plain *gorm.DB, commits by itself, so a retry repeats it.
//
// # Handlers with an explicit transaction
//
// [Handle] passes the inbox transaction as a parameter instead, and [SQLHandle] passes it as a *sql.Tx.
//
//	type Parcel struct{ SaleID string }
//
//	func packParcels() subscribe.Subscription {
//		pack := gormstore.Handle(func(_ context.Context, tx *gorm.DB, sale Sale) error {
//			return tx.Create(&Parcel{SaleID: sale.ID}).Error
//		})
//		return subscribe.To("sale.recorded", pack, subscribe.Group("shipping"))
//	}
//
// # Making a store
//
// [New] makes a store on your own *gorm.DB. The bus creates its tables when it starts, so give each service its own
// database or schema. Close the store after the bus has stopped, which leaves your *gorm.DB open.
//
//	func newBus(db *gorm.DB) (*cap.Bus, *gormstore.Store, error) {
//		store := gormstore.New(db, gormstore.Config{}) // cap.New reports any problem with db
//		bus, err := cap.New(cap.Options{
//			Storage:          store,
//			Transport:        memqueue.New(memqueue.Config{}), // or a broker, such as rabbitmq.New
//			DefaultGroupName: "shop",
//			Subscriptions:    []subscribe.Subscription{writeInvoices(store), packParcels()},
//		})
//		return bus, store, err
//	}
//
// [github.com/capbus/gocap/storage/postgres.Open], [github.com/capbus/gocap/storage/mysql.Open] and
// [github.com/capbus/gocap/storage/sqlite.Open] open the pool too, which makes handlers faster.
//
// The store's own statements run directly on the connection pool, bypassing gorm's callbacks, hooks and logger.
//
// # Further reading
//
//   - The overview of [github.com/capbus/gocap/cap] has a test of a handler on SQLite.
//   - [Repositories] shows what to check in existing code.
//   - [Databases] has the settings of each database.
//
// [Repositories]: https://github.com/capbus/gocap/blob/main/docs/repositories.md
// [Databases]: https://github.com/capbus/gocap/blob/main/docs/databases.md
package gormstore
