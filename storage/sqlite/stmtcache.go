package sqlite

import (
	"container/list"
	"context"
	"database/sql/driver"
	"strings"
)

const (
	// maxCached limits a connection's prepared statements. Texts longer than maxCachedText
	// rarely repeat and are not cached.
	maxCached     = 128
	maxCachedText = 16 << 10
)

// stmtCache holds a connection's prepared statements by text, because SQLite takes
// longer to parse and plan than to execute. SQLite prepares them again after a schema
// change.
type stmtCache struct {
	byText   map[string]*cachedStmt
	recent   list.List             // of *cachedStmt, the one used last in front
	controls map[string]driverStmt // of transactions
}

// cachedStmt is one of them. It is in use while its rows are open.
type cachedStmt struct {
	driverStmt

	text  string
	inUse bool
	place *list.Element
}

// repeats reports whether a statement is worth keeping: one that reads or writes rows.
func repeats(text string) bool {
	if len(text) > maxCachedText {
		return false
	}
	k := kindOf(text)
	return k == reads || k == writes
}

// cachedStmt returns the statement of a text, prepared now unless it is there; nil: it
// is not of the kind that is kept, or in use.
func (c *conn) cachedStmt(ctx context.Context, text string) (*cachedStmt, error) {
	if s := c.stmtCache.byText[text]; s != nil {
		if s.inUse {
			return nil, nil
		}
		c.stmtCache.recent.MoveToFront(s.place)
		return s, nil
	}
	if !repeats(text) {
		return nil, nil
	}
	inner, err := c.driverConn.PrepareContext(ctx, text)
	if err != nil {
		return nil, err
	}
	s, ok := inner.(driverStmt)
	if !ok {
		return nil, inner.Close()
	}
	return c.stmtCache.add(text, s), c.stmtCache.shrink()
}

func (k *stmtCache) add(text string, inner driverStmt) *cachedStmt {
	text = strings.Clone(text)
	s := &cachedStmt{driverStmt: inner, text: text}
	s.place = k.recent.PushFront(s)
	if k.byText == nil {
		k.byText = map[string]*cachedStmt{}
	}
	k.byText[text] = s
	return s
}

// shrink closes the one that was not used for longest.
func (k *stmtCache) shrink() error {
	if len(k.byText) <= maxCached {
		return nil
	}
	for e := k.recent.Back(); e != nil; e = e.Prev() {
		if s, _ := e.Value.(*cachedStmt); !s.inUse {
			k.recent.Remove(e)
			delete(k.byText, s.text)
			return s.Close()
		}
	}
	return nil
}

// close closes all.
func (k *stmtCache) close() (err error) {
	for _, s := range k.byText {
		e := s.Close()
		if err == nil {
			err = e
		}
	}
	for _, s := range k.controls {
		e := s.Close()
		if err == nil {
			err = e
		}
	}
	k.byText = nil
	k.controls = nil
	k.recent.Init()
	return err
}

// kind is what a text does, by its first word.
type kind int

const (
	other  kind = iota // whatever: it may end the transaction
	reads              // SELECT
	writes             // rows
	points             // sets or releases a savepoint
)

// kindOf examines the first word. A text that may hold several statements is
// other.
func kindOf(text string) kind {
	text = strings.Trim(text, " \t\r\n;")
	if strings.IndexByte(text, ';') >= 0 {
		return other
	}
	n := 0
	for n < len(text) && text[n]|0x20 >= 'a' && text[n]|0x20 <= 'z' {
		n++
	}
	word := text[:n]
	switch {
	case strings.EqualFold(word, "SELECT"):
		return reads
	case strings.EqualFold(word, "INSERT"), strings.EqualFold(word, "UPDATE"), strings.EqualFold(word, "DELETE"),
		strings.EqualFold(word, "WITH"), strings.EqualFold(word, "REPLACE"):
		return writes
	case strings.EqualFold(word, "SAVEPOINT"), strings.EqualFold(word, "RELEASE"):
		return points
	}
	return other
}

// cachedRows asks a kept statement.
func (c *conn) cachedRows(ctx context.Context, s *cachedStmt, args []driver.NamedValue) (driver.Rows, error) {
	inner, err := s.QueryContext(ctx, args)
	if err != nil {
		return nil, c.failed(err)
	}
	s.inUse = true
	if r, ok := inner.(driverRows); ok {
		return &cachedRows{rows{r, c}, s}, nil
	}
	return inner, nil
}

// cachedRows are rows of a kept statement.
type cachedRows struct {
	rows

	from *cachedStmt
}

// Close implements driver.Rows.
func (r *cachedRows) Close() error {
	r.from.inUse = false
	return r.driverRows.Close()
}
