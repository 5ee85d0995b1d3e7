// Package sqltx groups what the SQL adapters share. It has no code of its own, and four parts. Each may
// import only those after it:
//
//   - driver opens and wraps the connections of one driver. No other part links a driver.
//   - tx lets handlers, repositories and Publish share a transaction.
//   - pool shares the connections of a pool between the application and its buses.
//   - database has the syntax, error codes and settings of each database.
//
// This group may import the groups diag, message, util and address. Its parts tx and pool may also import storage.
package sqltx
