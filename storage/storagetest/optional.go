package storagetest

import (
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
)

func optionalCases() []testCase {
	return []testCase{
		{"optional/interfaces", "With RequireAll, a storage and its members implement the optional interfaces.", optionalInterfaces},
	}
}

func optionalInterfaces(e *env) {
	outbox, inbox := e.join(storage.Outbox), e.join(storage.Inbox)
	searcher, _ := storage.As[storage.Searcher](e.store)
	var missing []string
	for name, present := range map[string]bool{
		"Locker":       implements[storage.Locker](e.store),
		"BatchSettler": implements[storage.BatchSettler](e.store),
		"Isolator":     implements[storage.Isolator](e.store),
		"Inspector":    implements[storage.Inspector](e.store),
		"Operator":     implements[storage.Operator](e.store),
		"Searcher":     searcher != nil && searcher.CanSearch(),
		"Controller":   implements[storage.Controller](e.store),
		"Metadata":     implements[storage.Metadata](e.store),
		"SagaStore":    implements[storage.SagaStore](e.store),
		"Glancer":      implements[storage.Glancer](outbox) && implements[storage.Glancer](inbox),
		"Sharer":       implements[storage.Sharer](inbox),
	} {
		if !present {
			missing = append(missing, "storage."+name)
		}
	}
	if len(missing) == 0 {
		return
	}
	slices.Sort(missing)
	report := e.Logf
	if e.cfg.requireAll {
		report = e.Errorf
	}
	report("missing optional interfaces, whose cases did not run: %s", strings.Join(missing, ", "))
}

func implements[Interface, T any](v T) bool {
	_, ok := storage.As[Interface](v)
	return ok
}

// as returns an optional interface that v is known to have.
func as[Interface, T any](v T) Interface {
	found, _ := storage.As[Interface](v)
	return found
}
