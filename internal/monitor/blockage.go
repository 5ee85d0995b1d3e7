package monitor

import (
	"context"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/engine/unroutable"
	"github.com/capbus/gocap/operator"
)

const blockageRemedy = "start a subscriber, or add the topic to Options.OptionalTopics"

// blockages counts the messages that wait behind this instance's unroutable ones.
func (e *Engines) blockages(ctx context.Context) (all []operator.Blockage, err error) {
	found, err := e.Unroutable.Count(ctx)
	for _, b := range found[:min(len(found), maxReported)] {
		all = append(all, operator.Blockage(b))
	}
	return all, err
}

// BlockageNotes describes the messages that wait behind unroutable ones, for Health and captest.
func (m *Monitor) BlockageNotes(ctx context.Context) (notes []string, err error) {
	e := m.Running()
	if e == nil {
		return nil, nil
	}
	all, err := e.blockages(ctx)
	for _, blockage := range all {
		notes = append(notes, blockage.String()+"; "+blockageRemedy)
	}
	return notes, err
}

// reviewUntaken stops reporting the unroutable topics that a worker in another process has begun to take.
func (r *Reporter) reviewUntaken(ctx context.Context) {
	if len(r.e.Dispatcher.Untaken()) > 0 {
		r.e.Dispatcher.NoticeWorkers(ctx)
	}
}

// rolloutWindow is how long after its start an instance expects its predecessors to end.
const rolloutWindow = 10 * time.Minute

// resumeBlockages retries the unroutable messages of instances that have gone, so that this one
// reports them. It looks once after the start, and then only while there are unroutable messages.
func (r *Reporter) resumeBlockages(ctx context.Context) {
	own := len(r.e.Dispatcher.Untaken()) > 0
	if r.noneUnroutable && !own || time.Now().Before(r.resumeAfter) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	r.noneUnroutable = true
	for _, version := range append([]string{r.self.Version}, r.self.AlsoVersions...) {
		resumed, owned, err := unroutable.Resume(ctx, r.store, version)
		if err != nil || owned > 0 { // after an error, the messages keep their next retry
			r.noneUnroutable = false
		}
		if err != nil || own || time.Since(r.self.StartedAt) > rolloutWindow {
			r.resumeAfter = time.Now().Add(describeInterval)
		}
		if resumed > 0 {
			r.e.Dispatcher.Order().Kick()
		}
	}
}

// sampleBlockages counts and logs them, less often once there are some. After an error, the last count stays.
func (r *Reporter) sampleBlockages(ctx context.Context) {
	if len(r.blockages) > 0 && time.Since(r.counted) < describeInterval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	all, err := r.e.blockages(ctx)
	if err != nil {
		return
	}
	r.blockages = all
	r.counted = time.Now()
	for _, b := range all {
		r.log.Error(ctx, unroutable.BlockageLog+"; "+blockageRemedy, b.Topic,
			slog.String("topic", b.Topic), slog.String("waiting", b.Amount().String()))
	}
}
