package dashboard

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/capbus/gocap/internal/message/wire"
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

// Offers reports whether an action would change one of the rows.
func (t table) Offers(a operator.Action) bool {
	return slices.ContainsFunc(t.Rows, func(row *tableRow) bool { return offers(row.Message, a) })
}

// offers reports whether an action would change a message.
func offers(m *operator.Message, a operator.Action) bool {
	switch a {
	case operator.ActionRetry:
		return m.State == operator.Failed && !m.Erased && !m.SubscriptionGone
	case operator.ActionReplay:
		return status(m) == "succeeded" && !m.Erased
	case operator.ActionRunNow:
		return !m.Finished() && time.Until(m.DueAt) > 0
	case operator.ActionCancel:
		return m.State == operator.Delayed && time.Until(m.DueAt) > 0
	case operator.ActionGiveUp:
		return !m.Finished()
	case operator.ActionErase:
		return !m.Erased
	case operator.ActionDelete:
		return m.Finished()
	default:
		return false
	}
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
				if m.Key != "" {
					byID[m.ID].Key = wholeKey(m)
				}
				if !d.hidden(ctx, r, m) {
					byID[m.ID].Preview = preview(m.Body, near)
				}
			}
		}
		return struct{}{}, nil
	})
}

// wholeKey returns the key of a message with content. A long one is stored as a digest, which finds only some of its messages.
func wholeKey(m *operator.Message) string {
	key := m.Headers["cap-key"]
	if plain, scoped := wire.UnscopedForms(key); m.Key == plain || m.Key == scoped {
		return key
	}
	return m.Key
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
