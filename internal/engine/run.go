package engine

import "github.com/capbus/gocap/storage"

// A run is consecutive rows of one ordering key that are in flight together. Its first row
// stands for it in a Queue, and has the others in Row.Behind.

// Run returns the row and those behind it, which it then no longer stands for.
func (r *Row) Run() []*Row {
	rows := append([]*Row{r}, r.Behind...)
	r.Behind = nil
	return rows
}

// weight returns the number and the size of the rows that r stands for.
func (r *Row) weight() (rows int, bytes int64) {
	bytes = Size(r.Record)
	for _, behind := range r.Behind {
		bytes += Size(behind.Record)
	}
	return 1 + len(r.Behind), bytes
}

// takeRun makes a row of the first record, and puts behind it those that continue its run.
func takeRun(lease *Lease, fresh bool, recs []*storage.Record) (head *Row, rest []*storage.Record) {
	head = &Row{Record: recs[0], Lease: lease, Fresh: fresh, holds: recs[0].Held()}
	rest = recs[1:]
	for ; len(rest) > 0 && continues(head.Record, rest[0]); rest = rest[1:] {
		head.inRun = true
		head.Behind = append(head.Behind, &Row{Record: rest[0], Lease: lease, Fresh: fresh, inRun: true})
	}
	return head, rest
}

func continues(head, rec *storage.Record) bool {
	return head.Key != "" && !head.Final && !rec.Final && rec.Key == head.Key && rec.Group == head.Group && rec.Subscriber == head.Subscriber
}
