package dashboard

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

const (
	// maxPreviewedBytes is the size of the largest message whose body is read for a list.
	maxPreviewedBytes = 64 << 10
	previewBytes      = 240
)

// table is a list of messages.
type table struct {
	Rows  []*tableRow
	Ticks bool // each row has a checkbox
}

type tableRow struct {
	*operator.Message

	Field   operator.Field // in which a search has matched
	Preview string
}

func tableOf(messages []*operator.Message) (t table) {
	for _, m := range messages {
		t.Rows = append(t.Rows, &tableRow{Message: m})
	}
	return t
}

// Has reports whether a row is in one of the states, which are those of status.
func (t table) Has(states ...string) bool {
	return slices.ContainsFunc(t.Rows, func(row *tableRow) bool { return slices.Contains(states, status(row.Message)) })
}

// HasKeys reports whether a row has an ordering key.
func (t table) HasKeys() bool {
	return slices.ContainsFunc(t.Rows, func(row *tableRow) bool { return row.Key != "" })
}

// status is a message's state, or held or erased.
func status(m *operator.Message) string {
	switch {
	case m.Erased && !m.Compacted:
		return "erased"
	case m.Expired:
		return "expired"
	case m.Replaced:
		return "replaced"
	case m.Held:
		return "held"
	}
	return m.State.String()
}

// shownStatus is status for a badge. Actions go by status, because the report of a running attempt is some seconds old.
func shownStatus(m *operator.Message) string {
	if m.Running {
		return "running"
	}
	return status(m)
}

// markRunning ignores errors, because a page is of use without the marks.
func (r *request) markRunning(ctx context.Context, rows []*tableRow) {
	each(ctx, r.services, func(ctx context.Context, s *service) (struct{}, error) {
		var own []*operator.Message
		for _, row := range rows {
			if row.Service == s.Name {
				own = append(own, row.Message)
			}
		}
		return struct{}{}, s.op.MarkRunning(ctx, own...)
	})
}

// addPreviews reads the bodies of small messages. A list is of use without them, so errors are ignored.
func (d *Dashboard) addPreviews(ctx context.Context, r *request, rows []*tableRow, near string) {
	each(ctx, r.services, func(ctx context.Context, s *service) (struct{}, error) {
		for _, box := range []operator.Box{operator.Received, operator.Published} {
			f, byID := operator.Filter{Box: box}, map[string]*tableRow{}
			for _, row := range rows {
				if id, err := storage.ParseID(row.ID); err == nil && row.Service == s.Name && row.Preview == "" && row.Box == box.String() && row.Bytes <= maxPreviewedBytes {
					f.IDs = append(f.IDs, id)
					byID[row.ID] = row
				}
			}
			if len(f.IDs) == 0 {
				continue
			}
			l, _ := s.op.List(ctx, f, operator.Page{Limit: len(f.IDs), Content: true})
			for _, m := range l.Messages {
				if !d.hidden(ctx, r, m) {
					byID[m.ID].Preview = preview(m.Body, near)
				}
			}
		}
		return struct{}{}, nil
	})
}

// preview returns one line of a text body: its beginning, or the part around the text near.
func preview(body []byte, near string) string {
	if !utf8.Valid(body) {
		return ""
	}
	start, prefix := 0, ""
	if i := bytes.Index(body, []byte(near)); i > previewBytes/4 {
		start = i - previewBytes/8
		prefix = "…"
	}
	part := body[start:min(len(body), start+previewBytes)]
	if bytes.ContainsFunc(part, isControl) {
		return ""
	}
	return prefix + strings.Join(strings.Fields(strings.ToValidUTF8(string(part), "")), " ")
}
