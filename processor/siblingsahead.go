package processor

import (
	"cmp"
	"slices"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// A key may have the rows 1, 3 and 5 in one subscription, and 2, 4 and 6 in its sibling. Reading ahead in one queue
// would then stop after each row. So a poll that has read both queues merges their rows, and reads ahead in that order.
// It ends with row 5, because the first queue may have further rows before row 6.

// busyKeyRows is how many rows of a key a queue must have for the next poll to read all its siblings together.
const busyKeyRows = 3

// siblingsOfKey is what a poll has read of one key in the sibling queues of a group.
type siblingsOfKey struct {
	rows []polledRow
	// last is the seq up to which no unfinished row of the key is missing.
	last int64
}

type polledRow struct {
	storage.Head

	poll *queuePoll
}

type groupKey struct{ group, key string }

// chooseInSiblings adds to sel the rows that follow a chosen head, also in other queues.
func (o *Order) chooseInSiblings(number int64, polls []*queuePoll, sel *selection) {
	for k, s := range mergeSiblings(polls) {
		head := s.rows[0]
		if !head.poll.found[k.key].chosen {
			continue
		}
		sel.queues[k] = head.poll.queuesWith(k.key)
		isReadable := readable(number, head.poll.asked)
		for i, r := range s.rows[1:] {
			// A head in another queue has been chosen if the rows before it have finished during the poll.
			waits := !ids.IsResent(r.ID) && (r.poll == head.poll || !r.poll.found[k.key].chosen)
			fits := r.Bytes <= o.cfg.MaxBytes-o.ahead.bytes-sel.aheadBytes
			if r.Seq > s.last || !waits || !fits || r.DueIn > 0 || !isReadable(r.Head) {
				break
			}
			if _, chosen := sel.before[r.ID]; !chosen {
				sel.before[r.ID] = s.rows[i].ID
				sel.readAhead(number, r.Head)
			}
		}
	}
}

// mergeSiblings returns the rows of the requested keys that wait in several queues, in order of seq. It leaves out
// the queues with batches, whose heads therefore end what is read ahead.
func mergeSiblings(polls []*queuePoll) map[groupKey]*siblingsOfKey {
	merged := map[groupKey]*siblingsOfKey{}
	for _, p := range polls {
		for key, rows := range p.rows {
			if p.lane.Run > 1 || len(p.queuesWith(key)) < 2 {
				continue
			}
			k := groupKey{p.lane.Group, key}
			last := rows[len(rows)-1].Seq
			if merged[k] == nil {
				merged[k] = &siblingsOfKey{last: last}
			}
			merged[k].last = min(merged[k].last, last)
			for _, h := range rows {
				merged[k].rows = append(merged[k].rows, polledRow{h, p})
			}
		}
	}
	for k, s := range merged {
		first := s.rows[0].poll
		if s.rows[len(s.rows)-1].poll == first { // a single queue, for which not all heads may have been read
			delete(merged, k)
			continue
		}
		for _, h := range first.siblings[k.key] {
			if !slices.ContainsFunc(s.rows, func(r polledRow) bool { return r.ID == h.ID }) {
				s.last = min(s.last, h.Seq)
			}
		}
		slices.SortFunc(s.rows, func(a, b polledRow) int { return cmp.Compare(a.Seq, b.Seq) })
	}
	return merged
}

// queuesWith returns this queue, and the others that have a row of a key. It returns nil if they are many, or if two
// of them are no siblings, because the rows of those run side by side.
func (p *queuePoll) queuesWith(key string) []string {
	if len(p.siblings[key]) > manySiblings {
		return nil
	}
	names := []string{p.lane.Subscriber}
	for _, h := range p.siblings[key] {
		if h.Subscriber == p.lane.Subscriber {
			continue
		}
		if slices.ContainsFunc(names, func(name string) bool { return !p.lane.Siblings.Are(name, h.Subscriber) }) {
			return nil
		}
		names = append(names, h.Subscriber)
	}
	return names
}

// siblingsToAsk returns the siblings that are polled after the row of a key that starts now. For a busy key, these
// are all that have a row of it.
func (p *queuePoll) siblingsToAsk(key string) []string {
	if all := p.queuesWith(key); len(all) > 1 && len(p.rows[key]) >= busyKeyRows && p.asked[key].followsQuickRun() {
		return all
	}
	return p.nextSiblings(key)
}
