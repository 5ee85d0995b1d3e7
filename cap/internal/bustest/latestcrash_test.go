package bustest

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func (s *service) joinBriefly() storage.Member {
	s.Helper()
	m, err := s.store.Join(s.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
	s.must(err)
	return m
}

// keyedRecords returns inbox rows of the key "k".
func keyedRecords(texts ...string) (recs []*storage.Record) {
	for _, text := range texts {
		recs = append(recs, &storage.Record{
			ID: ids.New(), Version: "v1", Topic: "t", Group: "g", Subscriber: "t", Key: "k", MessageID: cap.NewID(), Headers: []byte(`{}`), Body: []byte(strconv.Quote(text)),
		})
	}
	return recs
}

// leaveByCrash stores messages of the key "k" for an instance whose lease then expires.
func (s *service) leaveByCrash(texts ...string) []*storage.Record {
	s.Helper()
	recs := keyedRecords(texts...)
	_, err := s.joinBriefly().Accept(s.Context(), recs...)
	s.must(err)
	pass(2 * time.Second)
	return recs
}

func TestCorrectionReplacesFailingMessagesAfterACrash(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.leaveByCrash("failing 1", "failing 2", "slow correction")
		s.start(nil, latestOnly("t", j.reindex, subscribe.Group("g")))
		pass(30 * time.Second)
		if crashes := s.inbox()[2].Deaths; crashes != 2 {
			t.Errorf("a crash during the correction would leave it with %d crashes, want 2", crashes)
		}
		pass(time.Minute)
		s.wantCalls(&j, "failing 1", "slow correction")
		s.wantStates("replaced replaced succeeded")
	})
}

func TestCorrectionThatHasRunInACrashReplacesNothing(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		correction := s.leaveByCrash("failing", "correction")[1]
		second := s.joinBriefly()
		taken, err := second.TakeOver(s.Context(), storage.Query{IDs: []storage.ID{correction.ID}})
		s.must(err)
		_, err = second.Claim(s.Context(), taken...)
		s.must(err)
		pass(2 * time.Second)
		s.start(nil, latestOnly("t", j.reindex, subscribe.Group("g"), subscribe.FailedRetryCount(2)))
		pass(10 * time.Minute)
		s.wantCalls(&j, "failing", "failing", "correction")
		s.wantStates("failed succeeded")
	})
}

// logJournal records each log line as a call.
type logJournal struct{ journal }

func (l *logJournal) Write(line []byte) (int, error) {
	return len(line), l.handle(context.Background(), string(line))
}

func TestLogNamesTheMessageThatHoldsTheWaitOfItsKey(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var log logJournal
		logged := func(o *cap.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		bus := s.start(logged, latestOnly("t", j.reindex, subscribe.FailedRetryInterval(time.Hour)))
		s.pileUp(bus, "1", "failing")
		head := s.inbox()[1]
		wantText(s, log.take(), "oldest_msg_id="+head.MessageID)
		s.change(bus, "corrected")
		_, err := s.operator.RunNow(s.Context(), operator.Received, head.ID)
		s.must(err)
		pass(time.Minute)
		if calls := j.take(); !slices.Contains(calls, "corrected") {
			t.Errorf("the calls are %q", calls)
		}
	})
}
