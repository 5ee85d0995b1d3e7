package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// selection is what the ids of a change stand for in one database.
type selection struct {
	db      database
	rows    map[string][]*operator.Message // by id as given
	matched map[string]bool                // the ids with a row to change
	rowIDs  map[operator.Box][]storage.ID  // of those rows
}

// stepsForIDs returns steps for the rows of the ids that match the filter. Every id must have such a row.
func (c *change) stepsForIDs(ctx context.Context, all *services, ids []string) (steps []step, err error) {
	selections, err := readEach(ctx, all, func(ctx context.Context, db database) (selection, error) { return c.selectRows(ctx, db, ids) })
	if err != nil {
		return nil, err
	}
	if len(all.failed) > 0 {
		return nil, errors.New("nothing was changed, because the messages may be in a database that cannot be read; choose one with --service")
	}
	for _, id := range ids {
		if err := c.checkID(id, selections); err != nil {
			return nil, err
		}
	}
	for _, s := range selections {
		for _, f := range perBox(c.filter) {
			if err := s.db.sortOldestFirst(ctx, f.Box, s.rowIDs[f.Box]); err != nil {
				return nil, err
			}
			for f.IDs = range slices.Chunk(s.rowIDs[f.Box], storage.MaxPage) {
				steps = append(steps, step{db: s.db, filter: f})
			}
		}
	}
	return steps, nil
}

// sortOldestFirst sorts ids that take several steps. Within one, the operator keeps the order of keys.
func (db database) sortOldestFirst(ctx context.Context, box operator.Box, ids []storage.ID) error {
	if len(ids) <= storage.MaxPage {
		return nil
	}
	seqs := make(map[storage.ID]int64, len(ids))
	for part := range slices.Chunk(ids, storage.MaxPage) {
		l, err := db.store.List(ctx, operator.Filter{Box: box, IDs: part}, storage.Page{Limit: storage.MaxPage})
		if err != nil {
			return err
		}
		for _, row := range l.Rows {
			seqs[row.ID] = row.Position.Seq
		}
	}
	slices.SortFunc(ids, func(a, b storage.ID) int { return cmp.Compare(seqs[a], seqs[b]) })
	return nil
}

func (c *change) selectRows(ctx context.Context, db database, ids []string) (s selection, err error) {
	s = selection{db, map[string][]*operator.Message{}, map[string]bool{}, map[operator.Box][]storage.ID{}}
	f, seen := c.filter, map[string]bool{}
	for _, id := range ids {
		if s.rows[id], err = db.find(ctx, id); err != nil {
			return s, err
		}
		for _, row := range s.rows[id] {
			rowID, err := storage.ParseID(row.ID)
			if err != nil {
				return s, err
			}
			f.IDs = []storage.ID{rowID}
			for m, err := range db.messages(ctx, f, operator.Page{}) {
				if err != nil {
					return s, err
				}
				if c.skips != nil && c.skips(m) {
					continue
				}
				s.matched[id] = true
				if !seen[m.ID] {
					seen[m.ID] = true
					s.rowIDs[boxOf(m)] = append(s.rowIDs[boxOf(m)], rowID)
				}
			}
		}
	}
	return s, nil
}

func (c *change) checkID(id string, selections []selection) error {
	var rows []*operator.Message
	var matching []string
	for _, s := range selections {
		rows = append(rows, s.rows[id]...)
		if s.matched[id] {
			matching = append(matching, s.db.Service())
		}
	}
	switch {
	case len(rows) == 0:
		return notFound(id)
	case len(matching) == 0:
		return exitf(ExitProblems, "nothing was changed: message %s is not in state %s, or the filters exclude it; see: gocap show %s\n%s",
			id, c.stateNames(), shellQuote(id), c.advice(shellQuote(id)+c.scopeFlags(), rows))
	case len(matching) > 1 && !c.everywhere:
		return exitf(ExitUsage, "nothing was changed: message %s matches in several databases; pass --service with one of: %s", id, strings.Join(matching, ", "))
	}
	return nil
}

// scopeFlags returns the flags that select among the copies of a message. Without them, a suggested
// command would also change the copies of other groups.
func (c *change) scopeFlags() (flags string) {
	box := boxFlag(c.filter.Box)
	for _, flag := range [][2]string{{"box", box.String()}, {"group", c.filter.Group}, {"subscriber", c.filter.Subscriber}} {
		if flag[1] != "" {
			flags += " --" + flag[0] + " " + shellQuote(flag[1])
		}
	}
	return flags
}

// advice names the command that fits the state of a message which the change does not apply to.
func (c *change) advice(id string, rows []*operator.Message) string {
	for _, m := range rows {
		waiting := m.State != operator.Failed && m.State != operator.Succeeded
		switch {
		case m.Compacted && c.skips != nil:
			return "Only its id is kept (Options.KeepOnlyIDsFor), so it cannot run again."
		case m.Erased && c.skips != nil:
			return "It was erased, and cannot run again."
		case waiting && c.command == "retry":
			return fmt.Sprintf("It is %s. To run it without waiting: gocap run-now %s", m.State, id)
		case waiting && c.command == "delete":
			return fmt.Sprintf("It is %s. To stop it, so that it can be deleted: gocap give-up %s\nTo remove its content at once: gocap erase %[2]s", m.State, id)
		case m.State == operator.Failed && !m.Erased && c.command == "run-now":
			return "It has failed permanently. To run it again: gocap retry " + id
		}
	}
	return ""
}
