package cap

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/operator"
)

// Operator returns the operator of the bus's storage, or operator.ErrUnsupported. The
// bus need not be running; if it is, retried messages are processed at once.
func (b *Bus) Operator() (*operator.Operator, error) {
	o, err := operator.New(b.opts.Storage, operator.Config{Wake: b.Wake})
	if err != nil {
		return nil, fmt.Errorf("cap: %w", err)
	}
	return o, nil
}

// Cancel deletes a delayed message, by the id of WithID. If it returns nil, the
// message is never sent. For a message that is already due it returns
// operator.ErrInWork, operator.ErrNotDelayed or operator.ErrNotFound.
func (b *Bus) Cancel(ctx context.Context, id string) error {
	o, err := b.Operator()
	if err != nil {
		return err
	}
	r, err := o.Cancel(ctx, id)
	if err == nil && r.Refused > 0 {
		err = r.Refusals[0].Err
	}
	if err != nil {
		return fmt.Errorf("cap: cancel %s: %w", id, err)
	}
	return nil
}
