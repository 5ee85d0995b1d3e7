// Package address reads the addresses of databases and brokers as people write them.
//
// Drivers put the host, user and database into their errors, so a password leaks when a
// typing mistake moves it into one of those. Pass a driver only what this package
// returns, and drop the driver's own parse errors. No error of this package quotes its
// input.
//
// It imports nothing of gocap. Its path must stay, because released Pulsar modules import it.
package address
