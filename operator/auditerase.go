package operator

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/operator/internal/textmatch"
	"github.com/capbus/gocap/storage"
)

// ActionEraseAudit is the action of EraseFromAudit.
const ActionEraseAudit Action = "erase audit"

// erasedText replaces a text that was erased.
const erasedText = "(erased)"

// targetValue matches a value in AuditEntry.Target. The last one may have been cut off.
var targetValue = regexp.MustCompile(`\w+="(?:[^"\\]|\\.)*"?`)

// EraseFromAudit removes from the audit log the keys, correlation ids, tenants, error texts, causes, notes
// and reasons that contain a text, which matches as in the search of a body. The entries keep who did
// what and when. Result.Done counts them. The erasure is recorded too, without the text.
func (o *Operator) EraseFromAudit(ctx context.Context, text string) (Result, error) {
	if strings.TrimSpace(text) == "" || len(text) > maxSearchBytes {
		return Result{}, fmt.Errorf("operator: %s: %w: the text must have 1 to %d bytes, and not be blank", ActionEraseAudit, ErrInvalid, maxSearchBytes)
	}
	pattern := textmatch.Compile(text)
	return o.audited(ctx, ActionEraseAudit, erasedText, func(r *Result, _ func()) (err error) {
		r.Done, err = o.eraseAuditValues(ctx, func(_, value string) bool { return pattern.Matches([]byte(value)) })
		return err
	})
}

// eraseAuditValues erases the selected free texts of targets, and returns the number of changed entries.
func (o *Operator) eraseAuditValues(ctx context.Context, selects func(target, value string) bool) (changed int, err error) {
	free := []string{"key", "correlation_id", "tenant", "error", "cause", "note", "reason"}
	for before := ""; ; {
		page, err := o.audit.List(ctx, before, storage.MaxPage)
		if err != nil || len(page) == 0 {
			return changed, err
		}
		before = page[len(page)-1].ID
		for _, e := range page {
			target := e.Target
			e.Target = targetValue.ReplaceAllStringFunc(target, func(pair string) string {
				if name, value, _ := strings.Cut(pair, "="); slices.Contains(free, name) && selects(target, value) {
					return name + "=" + strconv.Quote(erasedText)
				}
				return pair
			})
			if e.Target == target {
				continue
			}
			// The entry's own expiry cannot be read, so its retention starts again.
			if err := o.audit.Put(ctx, e.ID, e, max(o.cfg.AuditRetention, defaultAuditRetention)); err != nil {
				return changed, err
			}
			changed++
		}
	}
}
