//go:build !race

package sqlite_test

const retained = 20_000
