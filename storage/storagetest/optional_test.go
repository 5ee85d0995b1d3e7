package storagetest

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

func TestMissingOptionalInterfacesAreReported(t *testing.T) {
	t.Parallel()
	for hidden, want := range map[faultstore.Interfaces]string{
		0:                  "",
		faultstore.Glancer: ": storage.Glancer\n",
		faultstore.Sharer:  ": storage.Sharer\n",
		faultstore.AllOptional: ": storage.BatchSettler, storage.Controller, storage.Glancer, storage.Inspector, storage.Isolator, storage.Locker, " +
			"storage.Metadata, storage.Operator, storage.SagaStore, storage.Searcher, storage.Sharer\n",
	} {
		open := func(testing.TB) storage.Storage {
			return faultstore.Wrap(memstore.New(memstore.Config{}), faultstore.Hooks{Hide: hidden})
		}
		for _, opts := range [][]Option{nil, {RequireAll()}} {
			s := observe(t, optionalCases()[0], open, configOf(opts))
			if s.Failed() != (want != "" && opts != nil) || !strings.Contains(s.Text()+"\n", want) || (s.Text() == "") != (want == "") {
				t.Errorf("without %v and with %d options: failed %t, output %q", hidden, len(opts), s.Failed(), s.Text())
			}
		}
	}
}
