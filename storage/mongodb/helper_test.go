package mongodb_test

import (
	"context"
	"crypto/rand"
	"flag"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/mongodb"
)

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// withDatabase adds a random database name to a server's URL.
func withDatabase(url string) string {
	return strings.Replace(url, "/?", "/gocap_"+rand.Text()+"?", 1)
}

// openStore returns a store on an empty database, which is dropped after the test.
func openStore(tb testing.TB, url string) *mongodb.Store {
	tb.Helper()
	s, err := mongodb.Open(withDatabase(url), mongodb.Config{})
	must(tb, err)
	tb.Cleanup(func() {
		must(tb, s.Database().Drop(context.WithoutCancel(tb.Context())))
		must(tb, s.Close())
	})
	return s
}

func newStore(tb testing.TB) *mongodb.Store {
	tb.Helper()
	s := openStore(tb, testenv.MongoDB(tb))
	must(tb, s.Migrate(tb.Context()))
	return s
}

func TestMain(m *testing.M) {
	// The tests wait for the server and for leases, not for this processor.
	flag.Parse()
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	leaktest.Main(m)
}
