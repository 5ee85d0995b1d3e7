package mongodb_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

func TestPollOfMoreQueuesThanAPipelineHasStages(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	pollManyQueues(t, newStore(t))
}

func pollManyQueues(t *testing.T, s storage.Storage) {
	t.Helper()
	const queues = 450
	m, err := s.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
	must(t, err)
	var recs []*storage.Record
	var q storage.Query
	for i := range queues {
		name := fmt.Sprint(i)
		recs = append(recs, &storage.Record{ID: ids.New(), Version: "v1", Group: "g", Subscriber: name, Topic: "t", MessageID: name})
		q.Lanes = append(q.Lanes, storage.Lane{Group: "g", Subscriber: name, Limit: 1})
	}
	_, err = m.Accept(t.Context(), recs...)
	must(t, err)
	if due, _, err := m.Due(t.Context(), q); err != nil || len(due) != queues {
		t.Errorf("%d rows are due, want %d: %v", len(due), queues, err)
	}
}
