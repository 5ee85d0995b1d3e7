// Package harness holds the fixtures that the integration tests share: databases, buses,
// a RabbitMQ transport with network faults, child processes and assertions.
package harness

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"

	"gorm.io/gorm"
)

// Must stops the test at an error.
func Must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// ErrRollback is the error with which tests fail a transaction or a handler.
var ErrRollback = errors.New("rolled back on purpose")

// EnvInt reads an integer from the environment, with a default.
func EnvInt(tb testing.TB, name string, otherwise int64) int64 {
	tb.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		tb.Fatalf("%s: %v", name, err)
	}
	return n
}

// Strings runs a query that returns one text column.
func Strings(tb testing.TB, db *gorm.DB, query string, args ...any) []string {
	tb.Helper()
	var out []string
	if err := db.Raw(query, args...).Scan(&out).Error; err != nil {
		tb.Fatalf("%s: %v", query, err)
	}
	return out
}

// Int runs a query that returns one integer.
func Int(tb testing.TB, db *gorm.DB, query string, args ...any) int {
	tb.Helper()
	var n int
	if err := db.Raw(query, args...).Scan(&n).Error; err != nil {
		tb.Fatalf("%s: %v", query, err)
	}
	return n
}

// SameElements checks that got and want are equal apart from their order.
func SameElements(tb testing.TB, got, want []string) {
	tb.Helper()
	got = slices.Sorted(slices.Values(got))
	want = slices.Sorted(slices.Values(want))
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	if i < max(len(got), len(want)) {
		tb.Errorf("got %d elements, want %d; first difference: %q, want %q", len(got), len(want), got[i:min(i+3, len(got))], want[i:min(i+3, len(want))])
	}
}

// Concurrently runs f(0) to f(n-1) on the given number of workers.
func Concurrently(n, workers int, f func(i int)) {
	todo := make(chan int)
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for i := range todo {
				f(i)
			}
		})
	}
	for i := range n {
		todo <- i
	}
	close(todo)
	all.Wait()
}
