package postgres_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/postgres"
)

// A smaller batch must shrink every statement of a purge, or it does not help against statement_timeout.
func TestPurgeDeletesEntriesWithinItsLimit(t *testing.T) {
	t.Parallel()
	s := newStore(t, postgres.Config{})
	for i := range 25 {
		if err := s.PutEntry(t.Context(), storage.Entry{Kind: "k", Name: strconv.Itoa(i), Value: []byte("{}")}, time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
	for _, statement := range []string{
		`CREATE FUNCTION refuse_large() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN IF (SELECT count(*) FROM deleted) > 10 THEN RAISE 'too many rows'; END IF; RETURN NULL; END $$`,
		`CREATE TRIGGER refuse_large AFTER DELETE ON cap_bus_metadata REFERENCING OLD TABLE AS deleted
		FOR EACH STATEMENT EXECUTE FUNCTION refuse_large()`,
	} {
		if err := s.DB().Exec(statement).Error; err != nil {
			t.Fatal(err)
		}
	}
	testwait.Eventually(t, "the entries are deleted", func() bool {
		if _, err := s.Purge(t.Context(), storage.Purge{Box: storage.Inbox, Version: "v1", Limit: 10}); err != nil {
			t.Fatal(err)
		}
		var left int
		err := s.DB().Raw(`SELECT count(*) FROM cap_bus_metadata`).Scan(&left).Error
		return err == nil && left == 0
	})
}
