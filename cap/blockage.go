package cap

import (
	"context"
	"log/slog"
	"time"

	"github.com/capbus/gocap/operator"
)

const blockageRemedy = "start a subscriber, or add the topic to Options.OptionalTopics"

// blockages counts the messages that wait behind this instance's unroutable ones.
func (e *engines) blockages(ctx context.Context) (all []operator.Blockage, err error) {
	found, err := e.unroutable.Count(ctx)
	for _, b := range found[:min(len(found), maxReported)] {
		all = append(all, operator.Blockage(b))
	}
	return all, err
}

// blockageNotes describes them for Health.
func (b *Bus) blockageNotes(ctx context.Context) (notes []string, err error) {
	e := b.engines.Load()
	if e == nil {
		return nil, nil
	}
	all, err := e.blockages(ctx)
	for _, blockage := range all {
		notes = append(notes, blockage.String()+"; "+blockageRemedy)
	}
	return notes, err
}

// sampleBlockages counts and logs them, less often once there are some. After an error, the last count stays.
func (r *reporter) sampleBlockages(ctx context.Context) {
	if len(r.blockages) > 0 && time.Since(r.counted) < describeInterval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	all, err := r.e.blockages(ctx)
	if err != nil {
		return
	}
	r.blockages, r.counted = all, time.Now()
	for _, b := range all {
		r.log.Error(ctx, "messages wait behind a topic that has no subscriber; "+blockageRemedy, b.Topic,
			slog.String("topic", b.Topic), slog.String("waiting", b.Amount().String()))
	}
}
