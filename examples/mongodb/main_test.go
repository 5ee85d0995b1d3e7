package main

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/mongodb"
)

func TestTheOrderIsChargedOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	examplelog.Check(t, examplelog.Capture())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	u, err := address.ParseURL(testenv.MongoDB(t))
	must(err)
	u.Path = "/gocap_example_" + rand.Text()[:12]
	url := u.WithHost(strings.Join(u.Hosts, ","))
	store, err := mongodb.Open(url, mongodb.Config{})
	must(err)
	t.Cleanup(func() { must(errors.Join(store.Database().Drop(context.WithoutCancel(t.Context())), store.Close())) })

	must(run(t.Context(), url))
	if n, err := store.Database().Collection("charges").CountDocuments(t.Context(), bson.M{"amount": 42}); n != 1 {
		t.Errorf("%d charges, %v", n, err)
	}
}
