// Package watermill holds the tests of transport/wmadapter with the modules of
// Watermill that talk to a broker or a database.
//
// What each test sets up is the smallest step around what stands in the way;
// docs/watermill.md tells what that is.
package watermill
