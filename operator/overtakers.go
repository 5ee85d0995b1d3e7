package operator

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// A message that sets a product's price to 10 fails permanently. A later one with the same key sets it to 12, and succeeds.
// If an operator now retried the first, the price would return to 10. The later message is the overtaker, and a retry leaves
// out the overtaken one.
//
// This file searches the rows that follow a failed one for such a row. One that has succeeded always overtakes. An unfinished
// one does so too, unless it is certain to wait for the retried row: an instance may have it in memory and be about to start it.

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

// lineID names a keyLine within a group.
type lineID struct{ version, key string }

func lineOf(row *storage.Row) lineID { return lineID{row.Version, row.Key} }

// overtakerSearch reads the rows of a group that follow some failed ones. It covers the whole group, because
// a subscription may have siblings, or have had another name meanwhile. It compares keys without their scope, which
// changes with the order.
type overtakerSearch struct {
	releases   releases
	siblings   *retrySiblings
	stopped    standstill
	waits      *waits
	reserved   bool // the failed rows are, so the result must last
	checkpoint func()
	open       map[string][]*candidate // by wire.ComparableKey
	hashed     bool                    // a storage cannot select the rows of some key
	// lines has the unfinished rows that were read, except reserved ones: a later row may have started before its reservation.
	lines map[lineID]keyLine
	// firstRead has the first of them in each queue that follows a failed row.
	firstRead map[keyQueue]*storage.Row
	refusals  map[storage.ID]error
}

func (k *orderCheck) newSearch(group string, failed []*candidate, stopped standstill) *overtakerSearch {
	s := &overtakerSearch{
		releases: k.releases[group], siblings: k.siblings[group], stopped: stopped, reserved: k.reserved, checkpoint: k.checkpoint,
		open: map[string][]*candidate{}, waits: newWaits(k.running), lines: map[lineID]keyLine{}, firstRead: map[keyQueue]*storage.Row{},
		refusals: k.refusals,
	}
	for _, c := range failed {
		key, hashed := wire.ComparableKey(c.key)
		s.open[key] = append(s.open[key], c)
		s.hashed = s.hashed || hashed
	}
	return s
}

// run examines the rows up to a seq.
func (s *overtakerSearch) run(ctx context.Context, store storage.Storage, f Filter, last int64) error {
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
		if err := s.readEarlierHeads(ctx, store, f.Box, rows); err != nil {
			return err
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

// readEarlierHeads begins the lines of the keys that a page shows first. A later row can wait for one that precedes the
// failed row, as when two handlers get one message, and the paused one has stored it first.
func (s *overtakerSearch) readEarlierHeads(ctx context.Context, store storage.Storage, box Box, rows []*storage.Row) error {
	byGroup := map[versionGroup][]*storage.Row{}
	for _, row := range rows {
		key, _ := wire.ComparableKey(row.Key)
		isNew := s.open[key] != nil && s.lines[lineOf(row)] == nil
		if g := versionGroupOf(row); box == Received && isNew && !row.Final && !row.Reserved() && s.waits.siblingsIn(g).Any() {
			byGroup[g] = append(byGroup[g], row)
		}
	}
	for g, rows := range byGroup {
		lines, err := s.waits.readLines(ctx, store, rows)
		if err != nil {
			return err
		}
		for key, line := range lines {
			s.lines[lineID{g.version, key}] = slices.DeleteFunc(line, (*storage.Row).Reserved)
		}
	}
	return nil
}

// cannotHaveStarted reports whether an unfinished row needs another poll to start, as do those that the search has read
// before it in its queue. The rows behind a head start with it at the earliest.
func (s *overtakerSearch) cannotHaveStarted(row *storage.Row) bool {
	line := s.lines[lineOf(row)]
	first := s.firstRead[keyQueueOf(row)]
	if needsPoll(first) || needsPoll(line.headIn(row.Subscriber)) || s.stopped.covers(row) {
		return true
	}
	// An operator can have put the sibling's row back while this one was running.
	return s.isBehindWaitingSibling(line, first) && !slices.ContainsFunc(s.waits.instances, func(in Instance) bool {
		_, running := in.runningSince(&Message{ID: first.ID.String(), State: first.State(), FailedAt: first.UpdatedAt})
		return running
	})
}

// isBehindWaitingSibling reports whether a row waits for a sibling's row that needs another poll, directly or through
// further siblings. A due row in a sibling is not enough: its instance may have read this row ahead, and then starts it
// as soon as that one has succeeded.
func (s *overtakerSearch) isBehindWaitingSibling(line keyLine, row *storage.Row) bool {
	var waiting []*storage.Row
	isBehind := func(later *storage.Row) bool {
		return slices.ContainsFunc(waiting, func(head *storage.Row) bool {
			return head.Subscriber != later.Subscriber && s.waits.blocks(head, later) && s.siblings.pair(head.Subscriber, later.Subscriber).waits
		})
	}
	for _, head := range line {
		if needsPoll(head) || s.stopped.covers(head) || isBehind(head) {
			waiting = append(waiting, head)
		}
	}
	return isBehind(row)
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
			s.lines[lineOf(row)] = s.lines[lineOf(row)].with(row)
			s.firstRead[keyQueueOf(row)] = cmp.Or(s.firstRead[keyQueueOf(row)], row)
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
	if !s.cannotHaveStarted(row) {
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
