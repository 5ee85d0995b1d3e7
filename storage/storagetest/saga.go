package storagetest

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/storage"
)

func sagaCases() []testCase {
	with := func(run func(*env, storage.SagaStore)) func(*env) {
		return func(e *env) {
			if s, ok := storage.As[storage.SagaStore](e.store); ok {
				e.must(patiently(func() error { return s.MigrateSagas(e.op()) }), "create the saga table")
				e.must(patiently(func() error { return e.useSagaTable(s) }), "write to the new saga table")
				run(e, s)
			}
		}
	}
	return []testCase{
		{"saga/records", "Sagas returns the committed records that match. InsertSaga of an existing key leaves the transaction usable.", with(sagaRecords)},
		{"saga/lock", "LockSaga returns the latest content, and blocks other calls for the record until the transaction ends.", with(sagaLock)},
		{"saga/duplicate", "A built-in storage reads the record that has made an insert a duplicate.", with(sagaDuplicate)},
		{"saga/batches", "A built-in storage locks and updates several sagas as it does one.", with(sagaBatches)},
	}
}

// useSagaTable commits a saga that no case reads. The first transaction may have a conflict, if its snapshot
// is older than a table that another case has just created.
func (e *env) useSagaTable(s storage.SagaStore) error {
	ctx := e.op()
	tx, err := e.store.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	first := e.saga("first")
	first.Name += " first"
	if _, err := s.InsertSaga(ctx, tx.Value(), first); err != nil {
		return err
	}
	return tx.Commit()
}

func (e *env) saga(id string) storage.SagaRecord {
	return storage.SagaRecord{Name: e.version, ID: id, Run: id, Definition: "v1", Status: "running", Content: []byte(id)}
}

func (e *env) insertSaga(s storage.SagaStore, tx storage.Tx, r storage.SagaRecord, want bool) {
	e.Helper()
	if inserted, err := s.InsertSaga(e.op(), tx.Value(), r); err != nil || inserted != want {
		e.Fatalf("insert %s: %t, %v; want %t", r.ID, inserted, err, want)
	}
}

func (e *env) sagas(s storage.SagaStore, q storage.SagaQuery) string {
	e.Helper()
	q.Name = e.version
	q.Limit = 3
	contents, err := s.Sagas(e.op(), q)
	e.must(err, "list sagas")
	return string(bytes.Join(contents, []byte(" ")))
}

func sagaRecords(e *env, s storage.SagaStore) {
	tx := e.begin()
	e.insertSaga(s, tx, e.saga("z"), true)
	e.must(tx.Rollback(), "rollback")

	now := time.Now().Truncate(time.Second)
	due := e.saga("b")
	later := e.saga("c")
	expired := e.saga("d")
	due.Due = now
	later.Due = now.Add(time.Second)
	later.Definition = "v2"
	later.Keep = time.Hour
	expired.Keep = time.Millisecond
	tx = e.begin()
	for _, r := range []storage.SagaRecord{e.saga("a"), e.saga("A"), due, later, expired} {
		e.insertSaga(s, tx, r, true)
		e.insertSaga(s, tx, r, false)
	}
	e.must(tx.Commit(), "commit")
	e.eventually("only the expired record is purged", func() bool {
		_, err := s.PurgeSagas(e.op(), 10)
		return err == nil && e.sagas(s, storage.SagaQuery{Status: "running"}) == "c b a"
	})
	for want, q := range map[string]storage.SagaQuery{
		"a": {SagaKey: storage.SagaKey{ID: "a"}, Confirmed: true},
		"A": {SagaKey: storage.SagaKey{ID: "A"}}, "b": {DueBy: now}, "c": {DueBy: later.Due, Definition: "v2"},
		"a A": {Status: "running", BeforeRun: "b"}, "": {Status: "completed"},
	} {
		if got := e.sagas(s, q); got != want {
			e.Errorf("%+v: got %q, want %q", q, got, want)
		}
	}
	definitions, err := s.SagaDefinitions(e.op(), e.version, "running")
	slices.Sort(definitions)
	if err != nil || !slices.Equal(definitions, []string{"v1", "v2"}) {
		e.Errorf("definitions: %q, %v", definitions, err)
	}
}

func sagaLock(e *env, s storage.SagaStore) {
	tx := e.begin()
	e.insertSaga(s, tx, e.saga("a"), true)
	e.must(tx.Commit(), "commit")
	increment := func() error {
		ctx, r := e.op(), e.saga("a")
		tx, err := e.store.Begin(ctx)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		content, err := s.LockSaga(ctx, tx, r.SagaKey)
		if err != nil {
			return err
		}
		r.Status = "completed"
		r.Content = append(content, '+')
		if err := s.UpdateSaga(ctx, tx, r); err != nil {
			return err
		}
		return tx.Commit()
	}
	errs := make([]error, 4)
	together(len(errs), func(i int) { errs[i] = patiently(increment) })
	e.must(errors.Join(errs...), "update")
	if got := e.sagas(s, storage.SagaQuery{Status: "completed"}); got != "a++++" {
		e.Errorf("after four updates: %q", got)
	}
}

func sagaDuplicate(e *env, s storage.SagaStore) {
	batches := builtin.SagaBatches(s)
	if batches == nil {
		return
	}
	first := e.begin()
	e.insertSaga(s, first, e.saga("committed"), true)
	e.must(first.Commit(), "commit")
	tx := e.begin()
	e.insertSaga(s, tx, e.saga("own"), true)
	for _, id := range []string{"committed", "own"} {
		r := e.saga(id)
		r.Content = []byte("duplicate")
		e.insertSaga(s, tx, r, false)
		if content, err := batches.ReadDuplicate(e.op(), tx.Value(), r.SagaKey); err != nil || string(content) != id {
			e.Errorf("the record %s has %q: %v", id, content, err)
		}
	}
	e.must(tx.Commit(), "commit")
}

// A bus would hide a failure of these calls, by running each message alone.
func sagaBatches(e *env, s storage.SagaStore) {
	batches := builtin.SagaBatches(s)
	if batches == nil {
		return
	}
	const odd = "b'\\é\x00\xff"
	now, tx := time.Now().Truncate(time.Second), e.begin()
	records := []storage.SagaRecord{e.saga("A"), e.saga("a"), e.saga("b"), e.saga("c")}
	records[2].ID = odd
	for _, r := range records {
		r.Due = now
		e.insertSaga(s, tx, r, true)
	}
	e.must(tx.Commit(), "commit")
	records = records[1:]
	records[0].Due = now.Add(time.Second)
	increment := func() error {
		ctx, changed := e.op(), slices.Clone(records)
		tx, err := e.store.Begin(ctx)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		contents, err := batches.LockSagas(ctx, tx, e.version, []string{"a", odd, "c", "missing"}, sagabatch.Wait)
		if err != nil {
			return err
		}
		for i, r := range changed {
			changed[i].Status = "completed"
			changed[i].Content = append(contents[r.ID], '+')
		}
		if err := batches.UpdateSagas(ctx, tx, changed); err != nil {
			return err
		}
		return tx.Commit()
	}
	errs := make([]error, 3)
	together(len(errs), func(i int) { errs[i] = patiently(increment) })
	e.must(errors.Join(errs...), "update")
	for want, q := range map[string]storage.SagaQuery{
		"c+++ b+++ a+++": {Status: "completed", Definition: "v1"}, "A": {DueBy: now}, "a+++ A": {DueBy: records[0].Due},
	} {
		if got := e.sagas(s, q); got != want {
			e.Errorf("%+v: got %q, want %q", q, got, want)
		}
	}
	records[1].Keep = time.Hour
	records[2].Keep = time.Millisecond
	e.must(patiently(increment), "update")
	e.eventually("only the expired record is purged", func() bool {
		_, err := s.PurgeSagas(e.op(), 10)
		return err == nil && e.sagas(s, storage.SagaQuery{Status: "completed"}) == "b++++ a++++"
	})
}
