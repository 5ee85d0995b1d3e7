package gormstore

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/storage"
)

// TestPublishingWithoutKeysNamesNoKey: the statement is the one that it was
// before there were keys.
func TestPublishingWithoutKeysNamesNoKey(t *testing.T) {
	t.Parallel()
	for _, name := range dialects() {
		d, err := newDialect(name, "", Config{})
		if err != nil {
			t.Fatal(err)
		}
		plain := d.InsertOutbox([]*storage.Record{{}, {}})
		keyed := d.InsertOutbox([]*storage.Record{{}, {Key: "k"}})
		keyArgs := 2 // one for each row
		if name == "postgres" {
			keyArgs = 3 // the packed keys, their starts and their lengths
		}
		if strings.Contains(plain.Text, "ordering_key") || !strings.Contains(keyed.Text, "ordering_key") || len(keyed.Args) != len(plain.Args)+keyArgs {
			t.Errorf("%s: %s\n%s", name, plain.Text, keyed.Text)
		}
	}
}
