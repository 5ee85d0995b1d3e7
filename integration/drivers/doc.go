// Package drivers tests gormstore on the drivers, pools and database states that
// applications bring. It is a module of its own, so that users do not download the
// drivers. It needs cgo for mattn/go-sqlite3.
package drivers
