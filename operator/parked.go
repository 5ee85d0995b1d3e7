package operator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/transport"
)

// Parking gives an Operator the messages that subscribe.BrokerRetry has parked in the
// broker. Its groups are named as in Message.Group.
type Parking interface {
	transport.Parking
	// Groups returns the groups that can have parked messages.
	Groups() []string
}

// ParkedGroups returns the running bus's groups with subscribe.BrokerRetry. It is empty
// for an Operator without a bus.
func (o *Operator) ParkedGroups() []string {
	if o.cfg.Parking == nil {
		return nil
	}
	return o.cfg.Parking.Groups()
}

func (o *Operator) checkParkedGroup(group string) error {
	if groups := o.ParkedGroups(); !slices.Contains(groups, group) {
		return fmt.Errorf("operator: parked messages of %.255q: %w; groups with BrokerRetry: %q", group, ErrUnknownGroup, groups)
	}
	return nil
}

// Parked returns up to limit parked messages of a group, with content, and the number
// of all. They have no row, so their ID and times are empty. Reading can reorder them.
func (o *Operator) Parked(ctx context.Context, group string, limit int) (msgs []*Message, total int, err error) {
	if err := o.checkParkedGroup(group); err != nil {
		return nil, 0, err
	}
	if limit < 1 {
		return nil, 0, fmt.Errorf("operator: parked messages: %w: the limit %d is not positive", ErrInvalid, limit)
	}
	parked, total, err := o.cfg.Parking.ListParked(ctx, group, limit)
	if err != nil {
		return nil, 0, fmt.Errorf("operator: parked messages of %s: %w", group, err)
	}
	for _, p := range parked {
		msgs = append(msgs, &Message{
			Service: o.service, MessageID: p.Message.ID, Box: Received.String(), Topic: p.Message.Topic, Group: group, State: Failed,
			Attempts: p.Attempts, LastError: lasterror.Text(p.Reason), Rejected: lasterror.Rejected.Is(p.Reason),
			Headers: p.Message.Headers, Body: p.Message.Body, EncryptionKeyID: envelope.KeyID(p.Message.Body),
		})
	}
	return msgs, total, nil
}

// RetryParked returns a parked message to its group, with all its attempts. A message
// that is not parked is refused with ErrNotFound.
func (o *Operator) RetryParked(ctx context.Context, group, messageID string) (Result, error) {
	if err := o.checkParkedGroup(group); err != nil {
		return Result{}, err
	}
	return o.audited(ctx, ActionUnpark, fmt.Sprintf("group=%q message_id=%q", group, messageID), func(r *Result, _ func()) error {
		found, err := o.cfg.Parking.RetryParked(ctx, group, messageID)
		if found {
			r.Done = 1
		} else if err == nil {
			r.Refused = 1
			r.Refusals = []Refusal{{ID: messageID, Err: ErrNotFound, Why: "no parked message has this id"}}
		}
		return err
	})
}

// parkedPrefix begins the Result.Through of parked messages. Their number follows.
const parkedPrefix = "parked."

func parseParkedCount(through string) (count int, valid bool) {
	text, found := strings.CutPrefix(through, parkedPrefix)
	count, err := strconv.Atoi(text)
	return count, through == "" || found && err == nil && count >= 0
}

// RetryAllParked is RetryParked for the messages that are parked when it begins, so one that fails
// again is not retried twice. After an error no message is lost, but some may be both returned and
// still parked.
//
// A broker's queue has no positions, so Bulk.Through stands for its first messages. If fewer are parked than the dry
// run has found, others may have taken their place. None is retried then, and all count in Result.Changed.
func (o *Operator) RetryAllParked(ctx context.Context, group string, b Bulk) (Result, error) {
	if err := o.checkParkedGroup(group); err != nil {
		return Result{}, err
	}
	if b.Most < 0 {
		return Result{}, fmt.Errorf("operator: %s: %w: %w", ActionUnpark, ErrInvalid, b.validate(Filter{}))
	}
	counted, valid := parseParkedCount(b.Through)
	if !valid {
		return Result{}, fmt.Errorf("operator: %s: %w: Bulk.Through is %.50q; it must be the Result.Through of a dry run", ActionUnpark, ErrInvalid, b.Through)
	}
	parked, err := o.cfg.Parking.CountParked(ctx, group)
	if err != nil {
		return Result{}, fmt.Errorf("operator: parked messages of %s: %w", group, err)
	}
	most := min(parked, cmp.Or(b.Most, parked), cmp.Or(counted, parked))
	if b.DryRun {
		return Result{Done: most, Through: parkedPrefix + strconv.Itoa(parked)}, nil
	}
	return o.audited(ctx, ActionUnpark, fmt.Sprintf("group=%q", group), func(r *Result, checkpoint func()) error {
		if parked < counted {
			r.Refused = most
			r.Changed = most
			return nil
		}
		returned := func(n int) {
			r.Done += n
			checkpoint()
			if b.Progress != nil {
				b.Progress.Report(*r)
			}
		}
		returned(0)
		return o.cfg.Parking.RetryAllParked(ctx, group, most, returned)
	})
}
