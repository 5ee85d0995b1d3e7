// Package drivers tests gormstore on the drivers, pools and database states that
// applications bring. It needs cgo for mattn/go-sqlite3.
package drivers
