package operator

import (
	"context"

	"github.com/capbus/gocap/storage"
)

// departedPage and maxDepartedPages bound the search for the rows that no longer match. Only their seq is known.
const departedPage, maxDepartedPages = 200, 1000

// Departed says what has become of the messages that a dry run has counted, and to which the confirmed change no longer applies.
type Departed struct {
	Succeeded  int `json:"succeeded,omitempty"`
	Failed     int `json:"failed,omitempty"`     // permanently, or given up
	Unfinished int `json:"unfinished,omitempty"` // in another state or with another error, such as after somebody else's retry
	Deleted    int `json:"deleted,omitempty"`
	Unknown    int `json:"unknown,omitempty"` // there were too many to look up
}

// Plus returns the sum of both.
func (d Departed) Plus(other Departed) Departed {
	d.Succeeded += other.Succeeded
	d.Failed += other.Failed
	d.Unfinished += other.Unfinished
	d.Deleted += other.Deleted
	d.Unknown += other.Unknown
	return d
}

// add takes nil for a row that is gone.
func (d *Departed) add(row *storage.Row) {
	switch {
	case row == nil:
		d.Deleted++
	case row.State() == Succeeded:
		d.Succeeded++
	case row.State() == Failed:
		d.Failed++
	default:
		d.Unfinished++
	}
}

// unreached returns the seq of the confirmed rows that the change has not found.
func (c *change) unreached() (seqs []int64) {
	for i, reached := range c.extent.reached {
		v := c.extent.confirmed.verdicts[i]
		leftOut := v == wasRefused || v == wasOvertaken && !c.confirmsOvertaken
		if !reached && !leftOut {
			seqs = append(seqs, c.extent.confirmed.seqs[i])
		}
	}
	return seqs
}

// findDeparted sets Result.Departed. The change is complete by now, so an error only leaves the rest unknown.
func (c *change) findDeparted(ctx context.Context, box Box) {
	seqs := c.unreached()
	for pages := 0; len(seqs) > 0 && pages < maxDepartedPages; pages++ {
		c.checkpoint()
		l, err := c.store.List(ctx, Filter{Box: box}, storage.Page{Limit: departedPage, Oldest: true, After: seqs[0] - 1})
		if err != nil {
			break
		}
		bySeq := make(map[int64]*storage.Row, len(l.Rows))
		for _, row := range l.Rows {
			bySeq[row.Position.Seq] = row
		}
		for len(seqs) > 0 && (l.Next == 0 || seqs[0] <= l.Next) {
			c.result.Departed.add(bySeq[seqs[0]])
			seqs = seqs[1:]
		}
	}
	c.result.Departed.Unknown = len(seqs)
}
