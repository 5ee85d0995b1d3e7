package operator

import (
	"context"
	"fmt"
	"time"
)

// OvertakenListing is a page of the messages that a retry refuses with ErrOvertaken.
type OvertakenListing struct {
	Messages []Refusal `json:"messages"` // up to 100, oldest first
	// Next continues the listing, or is empty at the end. A page before the end may be short or empty.
	Next string `json:"next,omitempty"`
}

// ListOvertaken lists the messages that RetryMatching would refuse with ErrOvertaken. after is the Next of the page
// before, or empty. It takes as long as a dry run, because it searches the later messages of their keys.
func (o *Operator) ListOvertaken(ctx context.Context, f Filter, after string) (OvertakenListing, error) {
	l, err := o.listOvertaken(ctx, f, after)
	if err != nil {
		return OvertakenListing{}, fmt.Errorf("operator: list overtaken messages: %w", err)
	}
	return l, nil
}

func (o *Operator) listOvertaken(ctx context.Context, f Filter, after string) (l OvertakenListing, err error) {
	f.States = []State{Failed}
	next, valid := parseCursor(after)
	if !valid {
		return l, fmt.Errorf("page %.50q: %w; give the Next of the page before", after, ErrInvalid)
	}
	if err := f.Validate(); err != nil {
		return l, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if err := o.resolveTenant(ctx, &f); err != nil {
		return l, err
	}
	var r Result
	b := Bulk{DryRun: true, ConfirmOvertaken: true}
	dry := change{Operator: o, action: ActionRetry, result: &r, checkpoint: func() {}}
	if _, err := dry.prepare(ctx, f, b); err != nil {
		return l, err
	}
	for begun := time.Now(); ; {
		if next, err = dry.round(ctx, f, b, next); err != nil {
			return l, err
		}
		if r.Overridden > len(r.Overrides) {
			return OvertakenListing{Messages: r.Overrides, Next: formatCursor(dry.lastOverride)}, nil
		}
		if next == 0 || o.scanTime > 0 && time.Since(begun) > o.scanTime {
			return OvertakenListing{Messages: r.Overrides, Next: formatCursor(next)}, nil
		}
	}
}
