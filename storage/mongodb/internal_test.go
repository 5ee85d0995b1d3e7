package mongodb

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

func FuzzText(f *testing.F) {
	f.Add("a\x00\xff", "é")
	f.Fuzz(func(t *testing.T, a, b string) {
		if text := toText(a); !utf8.ValidString(text) || fromText(text) != a || strings.Compare(text, toText(b)) != strings.Compare(a, b) {
			t.Errorf("%q became %q, and %q became %q", a, text, b, toText(b))
		}
	})
}

func FuzzDatabaseName(f *testing.F) {
	f.Add("mongodb://u:p@a,b/sh%6Fp?replicaSet=rs")
	f.Fuzz(func(t *testing.T, url string) {
		if name, ok := databaseName(url); ok && (name == "" || strings.ContainsAny(name, "/.\x00")) {
			t.Errorf("%q names the database %q", url, name)
		}
	})
}

func TestClockFollowsTheServer(t *testing.T) {
	t.Parallel()
	var c clock
	local := time.Now()
	server := local.Round(0).Add(-time.Hour)
	want := func(when string, at time.Duration, offset time.Duration) {
		t.Helper()
		if got, fresh := c.read(local.Add(at)); !fresh || !got.Equal(server.Add(at+offset)) {
			t.Errorf("%s: off by %s, fresh: %t", when, got.Sub(server.Add(at+offset)), fresh)
		}
	}
	c.adjust(server, local, local)
	want("between readings", time.Second, 0)
	if _, fresh := c.read(local.Add(clockLife)); fresh {
		t.Error("an old reading is still used")
	}
	c.adjust(server.Add(5*time.Second), local.Add(5*time.Second), local.Add(7*time.Second))
	want("after a slow reply", 8*time.Second, 0)
	for _, step := range []time.Duration{-time.Minute, time.Minute} {
		c.adjust(server.Add(9*time.Second+step), local.Add(9*time.Second), local.Add(9*time.Second))
		want("after a step of the server's clock", 10*time.Second, step)
	}
}

func TestPrivateFieldsOfTheDriverAreChecked(t *testing.T) {
	t.Parallel()
	if risks := hiddenOptions(new(mongo.Session)); len(risks) != 2 {
		t.Errorf("without the fields, the risks are %q", risks)
	}
	client, err := mongo.Connect(options.Client().ApplyURI(testenv.MongoDB(t)))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Disconnect(t.Context()) //nolint:errcheck // nothing was sent
	if risks, err := New(client.Database("unused"), Config{}).driverRisks(t.Context()); err != nil || len(risks) > 0 {
		t.Errorf("with this driver, the risks are %q: %v", risks, err)
	}
}

func TestSkippingLockedMessagesStopsAtTheFirstError(t *testing.T) {
	t.Parallel()
	client, err := mongo.Connect(options.Client().ApplyURI(testenv.MongoDB(t)))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Disconnect(t.Context()) }()
	broken := errors.New("the connection is broken")
	var sizes []int
	update := func(_ context.Context, ids []storage.ID) error {
		sizes = append(sizes, len(ids))
		if len(ids) > 2 {
			return mongo.CommandError{Code: codeWriteConflict}
		}
		return broken
	}
	err = client.UseSession(t.Context(), func(ctx context.Context) error { return skippingLocked(ctx, make([]storage.ID, 8), update) })
	if want := []int{8, 4, 2}; !errors.Is(err, broken) || !slices.Equal(sizes, want) {
		t.Errorf("got %v after updates of %v messages, want %v after %v", err, sizes, broken, want)
	}
}
