package operator

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

const (
	// maxOvertakerPages bounds the search for the later rows of some keys. No index has the keys of finished rows.
	maxOvertakerPages = 100
	// fullPagesPerScan is how many full pages count as one of those, in which the storage examines as many rows as it may.
	fullPagesPerScan = 20
)

const keyIsGone = "gocap cannot tell whether it is overtaken, because the keys of some later messages are erased"

// keyQueue is where a poll finds the head of a key, within a group.
type keyQueue struct{ version, subscriber, key string }

func keyQueueOf(row *storage.Row) keyQueue { return keyQueue{row.Version, row.Subscriber, row.Key} }

// overtakerSearch reads the rows of a group that follow some failed ones. It covers the whole group, because
// a subscription may have siblings, or have had another name meanwhile. It compares keys without their scope, which
// changes with the order.
type overtakerSearch struct {
	releases   releases
	siblings   *retrySiblings
	stopped    standstill
	reserved   bool // the failed rows are, so the result must last
	checkpoint func()
	open       map[string][]*candidate // by wire.ComparableKey
	hashed     bool                    // a storage cannot select the rows of some key
	// waits says of the first unfinished row that was read in each queue whether it waits. Neither it nor those
	// behind it can then start without another poll.
	waits    map[keyQueue]bool
	refusals map[storage.ID]error
}

func (k *orderCheck) newSearch(group string, failed []*candidate, stopped standstill) *overtakerSearch {
	s := &overtakerSearch{
		releases: k.releases[group], siblings: k.siblings[group], stopped: stopped, reserved: k.reserved, checkpoint: k.checkpoint,
		open: map[string][]*candidate{}, waits: map[keyQueue]bool{}, refusals: k.refusals,
	}
	for _, c := range failed {
		key, hashed := wire.ComparableKey(c.key)
		s.open[key] = append(s.open[key], c)
		s.hashed = s.hashed || hashed
	}
	return s
}

// run examines the rows up to a seq.
func (s *overtakerSearch) run(ctx context.Context, store storage.Operator, f Filter, last int64) error {
	p := storage.Page{Limit: storage.MaxPage, Oldest: true}
	for budget := maxOvertakerPages * fullPagesPerScan; len(s.open) > 0; {
		if budget <= 0 {
			s.refuseAll(overtakenBecause("too many messages follow it to search them all for its key"), func(*candidate) bool { return true })
			return nil
		}
		p.After = max(p.After, s.firstSeq())
		p.OrderingKeys = nil
		if len(s.open) <= storage.MaxPage && !s.hashed {
			p.OrderingKeys = slices.Collect(maps.Keys(s.open))
		}
		s.checkpoint()
		l, err := store.List(ctx, f, p)
		if err != nil {
			return err
		}
		if len(l.Rows) == p.Limit {
			budget--
		} else {
			budget -= fullPagesPerScan
		}
		rows := slices.DeleteFunc(l.Rows, func(row *storage.Row) bool { return row.Position.Seq > last })
		switch finished, err := s.disownStopped(ctx, store, f.Box, rows); {
		case err != nil:
			return err
		case finished:
			continue // the page is out of date
		}
		s.examinePage(rows)
		if l.Next == 0 || l.Next >= last {
			return nil
		}
		p.After = l.Next
	}
	return nil
}

// disownStopped takes the due rows that are reported as stopped from their owners, who may have handled them and not yet
// stored that. Such a row then runs again after the retried one. It reports whether some have finished since they were read.
func (s *overtakerSearch) disownStopped(ctx context.Context, store storage.Operator, box Box, rows []*storage.Row) (finished bool, _ error) {
	if !s.reserved {
		return false, nil
	}
	owned := Filter{Box: box}
	for _, row := range rows {
		key, _ := wire.ComparableKey(row.Key)
		if s.open[key] != nil && !row.Final && row.Owner != 0 && !needsPoll(row) && s.stopped.covers(row) {
			owned.IDs = append(owned.IDs, row.ID)
		}
	}
	if len(owned.IDs) == 0 {
		return false, nil
	}
	done, err := store.Change(ctx, storage.Disown, owned)
	return len(done) < len(owned.IDs), err
}

// needsPoll reports whether no poll that has begun can show an unfinished row as due, however long it takes.
// The margin allows for a storage that estimates the database's clock.
func needsPoll(row *storage.Row) bool { return row.DueIn > storage.RequeueMargin }

func (s *overtakerSearch) firstSeq() int64 {
	first := int64(math.MaxInt64)
	for _, candidates := range s.open {
		for _, c := range candidates {
			first = min(first, c.Position.Seq)
		}
	}
	return first
}

// examinePage takes rows in the order of seq.
func (s *overtakerSearch) examinePage(rows []*storage.Row) {
	var succeeded, unfinished []*storage.Row
	for _, row := range rows {
		key, _ := wire.ComparableKey(row.Key)
		switch {
		case !row.Erased && s.open[key] == nil, row.Reserved():
		case row.State() == Succeeded && !lasterror.Expired.Is(row.LastError): // an expired one has had no effect
			succeeded = append(succeeded, row)
		case !row.Final:
			if _, known := s.waits[keyQueueOf(row)]; !known {
				s.waits[keyQueueOf(row)] = needsPoll(row)
			}
			if !row.Held() {
				unfinished = append(unfinished, row)
			}
		}
	}
	succeeded = lastOfEachKind(succeeded)
	for _, row := range succeeded {
		key, _ := wire.ComparableKey(row.Key)
		s.refuse(key, &overtakenError{"a later message with its key has succeeded", row}, func(c *candidate) bool { return s.precedes(c, row) })
	}
	for _, row := range lastOfEachKind(unfinished) {
		s.examineUnfinished(row)
	}
	// An erased row may have had any key, so it is not named, and counts only where no other row does.
	for _, row := range succeeded {
		if row.Erased {
			s.refuseAll(overtakenBecause(keyIsGone), func(c *candidate) bool { return s.precedes(c, row) })
		}
	}
}

// lastOfEachKind drops the rows that overtake nothing but what a later one does. That keeps the work for a busy key linear.
func lastOfEachKind(rows []*storage.Row) (last []*storage.Row) {
	type kind struct {
		queue  keyQueue
		topic  string
		owned  bool
		resent bool
	}
	seen := map[kind]bool{}
	for _, row := range slices.Backward(rows) {
		if k := (kind{keyQueueOf(row), row.Topic, row.Owner != 0, ids.IsResent(row.ID)}); !seen[k] {
			seen[k] = true
			last = append(last, row)
		}
	}
	return last
}

// precedes reports whether a row is a later one of the candidate's handler or of a sibling, or may be.
func (s *overtakerSearch) precedes(c *candidate, row *storage.Row) bool {
	if c.Position.Seq >= row.Position.Seq {
		return false
	}
	return c.Subscriber == row.Subscriber || s.siblings.orders(c, row) || c.MessageID != row.MessageID && !s.releases.haveBoth(c.Row, row)
}

func (s *overtakerSearch) examineUnfinished(row *storage.Row) {
	key, _ := wire.ComparableKey(row.Key)
	queue := keyQueueOf(row)
	s.refuse(key, &overtakenError{"a later message with its key is unfinished in another order, and would not wait for it", row}, func(c *candidate) bool {
		return queue != keyQueue{c.Version, c.Subscriber, c.key} && s.precedes(c, row) && !s.siblings.holdsBack(c, row)
	})
	if !s.waits[queue] && !s.stopped.covers(row) {
		s.refuse(key, &overtakenError{"a later message with its key is due or running", row}, func(c *candidate) bool { return s.precedes(c, row) })
	}
}

func (s *overtakerSearch) refuseAll(why error, applies func(*candidate) bool) {
	for key := range s.open {
		s.refuse(key, why, applies)
	}
}

func (s *overtakerSearch) refuse(key string, why error, applies func(*candidate) bool) {
	others := slices.DeleteFunc(s.open[key], func(c *candidate) bool {
		refused := applies(c)
		if refused {
			s.refusals[c.ID] = why
		}
		return refused
	})
	if len(others) == 0 {
		delete(s.open, key)
	} else {
		s.open[key] = others
	}
}
