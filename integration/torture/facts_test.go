package torture

import (
	"context"
	"encoding/json"
	"os"
	"strings"

	"github.com/capbus/gocap/storage"
)

func (s sqlShop) gather(ctx context.Context) (f facts, err error) {
	db := s.store.DB().WithContext(ctx)
	read := func(to any, query string) {
		if err == nil {
			err = db.Raw(query).Scan(to).Error
		}
	}
	// What came last is read first, so that nothing is a phantom.
	read(&f.Effects, `SELECT id, topic, k, n, at FROM effects ORDER BY seq`)
	read(&f.Tries, `SELECT id, topic, attempt, at FROM tries ORDER BY seq`)
	var boxed []struct {
		Box, Topic, Lane, Error string
		Body                    []byte
		Status                  int
		Retries, Takeovers      int
		Final, Due              int
		Kept                    int64
	}
	columns := `name AS topic, body, status, retries, takeovers, last_error AS error, CASE WHEN expires_at IS NULL THEN 0 ELSE 1 END AS final,
		CASE WHEN due_at IS NULL THEN 0 ELSE 1 END AS due, COALESCE(` + s.dialect.kept + `, 0) AS kept`
	read(&boxed, `SELECT 'received' AS box, group_name AS lane, `+columns+` FROM cap_received UNION ALL
		SELECT 'published' AS box, '' AS lane, `+columns+` FROM cap_published`)
	read(&f.Placed, `SELECT id, topic, k, n, fails, due FROM placed`)
	read(&f.Violations, `SELECT note FROM violations`)
	for _, b := range boxed {
		f.Rows = append(f.Rows, row{
			Box: b.Box, Topic: b.Topic, Group: withoutVersion(b.Lane), ID: idIn(b.Body), Error: b.Error,
			Status: statusOf(b.Status), Retries: b.Retries, Takeovers: b.Takeovers, Final: b.Final == 1, Due: b.Due == 1, Kept: b.Kept,
		})
	}
	return f, err
}

// idIn returns the id of a message, or the body if it is none.
func idIn(body []byte) string {
	var m message
	if err := json.Unmarshal(body, &m); err != nil {
		return string(body)
	}
	return m.ID
}

// withoutVersion: the group of a row has the version behind it, that of a handler has not.
func withoutVersion(group string) string {
	name, _, _ := strings.Cut(group, ".")
	return name
}

// linesOf reads what a process has noted; of one that was killed the last line
// may be cut off.
func linesOf(path string) []string {
	text, err := os.ReadFile(path) //nolint:gosec // a file of the test
	if err != nil {
		return nil
	}
	lines := strings.Split(string(text), "\n")
	return lines[:len(lines)-1]
}

func statusOf(n int) storage.Status { return storage.Status(n) } //nolint:gosec // a smallint
