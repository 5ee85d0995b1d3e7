package tx

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// A coordinator shares by default only with batches. They would bypass the methods of a type that embeds the store.
func TestBuiltInStoreHasSagaBatchesUnlessEmbedded(t *testing.T) {
	t.Parallel()
	type builtIn interface {
		storage.SagaStore
		hidden.Owner[builtin.Extras]
	}
	for _, kind := range []string{"memstore", "sqlite", harness.MongoDB} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var s builtIn = memstore.New(memstore.Config{})
			if kind != "memstore" {
				s = harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 2).(builtIn)
			}
			if builtin.SagaBatches(s) == nil {
				t.Error("the store has no batches")
			}
			if builtin.SagaBatches(struct{ builtIn }{s}) != nil {
				t.Error("a type that embeds the store has its batches")
			}
		})
	}
}
