package operator

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
)

// JobState is the state of a message on its whole way, from Publish to its handler.
type JobState string

// The states of a job.
const (
	JobDelayed   JobState = "delayed"   // its publisher has delayed it, or its handler has snoozed it
	JobWaiting   JobState = "waiting"   // it is in the outbox or the transport, or waits for a worker or its key
	JobRunning   JobState = "running"   // an instance reports an attempt of its handler
	JobRetrying  JobState = "retrying"  // an attempt of its handler has failed, and there will be another
	JobSucceeded JobState = "succeeded" // it was handled, or skipped; see Message.Expired and Message.Replaced
	JobFailed    JobState = "failed"    // it has failed permanently, or was given up; see Message.Rejected
)

// Job is the result of Operator.Job.
type Job struct {
	State JobState `json:"state"`
	// Message is the row that determines State, without content. It is in the outbox until the inbox has the job.
	Message *Message `json:"message"`
}

// Job returns the state of the message that was published with cap.WithID(id), whether it is in the outbox, in the
// inbox or between them. It fails with ErrNotFound before the publishing transaction has committed, and after the
// message's rows were deleted. It fails with ErrInvalid if id is not a UUID.
//
// Instances report their attempts every five seconds, so a running job can still be JobWaiting or JobRetrying.
// A job with several subscriptions has the state of an unfinished one, or else of a failed one.
//
// The handler's inbox must be in this storage. A sent message without an inbox row is JobWaiting until its
// outbox row expires, also if an operator has deleted the inbox row.
func (o *Operator) Job(ctx context.Context, id string) (Job, error) {
	job, err := o.job(ctx, id)
	if err != nil {
		return Job{}, fmt.Errorf("operator: job %.255q: %w", id, err)
	}
	return job, nil
}

// job reads the tables in the order in which a message passes them, so that it cannot miss one that moves.
func (o *Operator) job(ctx context.Context, id string) (Job, error) {
	messageID, err := storage.ParseID(id)
	if err != nil {
		return Job{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	published, err := o.rowsOfJob(ctx, Published, messageID)
	if err != nil {
		return Job{}, err
	}
	received, err := o.rowsOfJob(ctx, Received, messageID)
	if err != nil {
		return Job{}, err
	}
	published = slices.DeleteFunc(published, awaitsDeletion)
	received = slices.DeleteFunc(received, func(r *storage.Row) bool { return o.messageOf(Received, r).wasForwarded() })
	known := len(received)
	if len(published) > 0 {
		received = slices.DeleteFunc(received, func(r *storage.Row) bool { return isRequestedAgain(r, published[0]) })
	}
	jobs, err := o.receivedJobs(ctx, received)
	if err != nil {
		return Job{}, err
	}
	if onItsWay := known == 0 || len(received) < known; onItsWay && len(published) > 0 {
		jobs = append(jobs, Job{State: publishedState(published[0]), Message: o.messageOf(Published, published[0])})
	}
	if len(jobs) == 0 {
		return Job{}, ErrNotFound
	}
	return leastFinished(jobs), nil
}

// awaitsDeletion reports whether a sent row has expired. Its inbox rows may have been deleted before it.
func awaitsDeletion(published *storage.Row) bool {
	now := published.AddedAt.Add(published.Age) // by the database's clock
	return published.State() == Succeeded && published.ExpiresAt.Before(now)
}

func (o *Operator) rowsOfJob(ctx context.Context, box Box, id storage.ID) (rows []*storage.Row, _ error) {
	page := storage.Page{Limit: DefaultLimit}
	for {
		l, err := o.store.List(ctx, Filter{Box: box, MessageID: id.String()}, page)
		if err != nil {
			return nil, err
		}
		rows = append(rows, l.Rows...)
		if l.Next == 0 {
			return rows, nil
		}
		page.After = l.Next
	}
}

// isRequestedAgain reports whether an outbox row is a new request, which is on its way to replace a failed inbox row.
func isRequestedAgain(received, published *storage.Row) bool {
	return received.State() == Failed && !received.Erased && received.UpdatedAt.Before(published.AddedAt)
}

// publishedState counts a failed send as waiting, because the job has had no attempt.
func publishedState(r *storage.Row) JobState {
	switch {
	case r.State() == Failed:
		return JobFailed
	case r.State() == Delayed && r.DueIn > 0:
		return JobDelayed
	}
	return JobWaiting
}

func (o *Operator) receivedJobs(ctx context.Context, rows []*storage.Row) ([]Job, error) {
	messages := make([]*Message, len(rows))
	for i, r := range rows {
		messages[i] = o.messageOf(Received, r)
	}
	if err := o.MarkRunning(ctx, messages...); err != nil {
		return nil, err
	}
	jobs := make([]Job, len(rows))
	for i, m := range messages {
		jobs[i] = Job{State: receivedState(rows[i], m), Message: m}
	}
	return jobs, nil
}

func leastFinished(jobs []Job) Job {
	precedence := []JobState{JobRunning, JobRetrying, JobWaiting, JobDelayed, JobFailed, JobSucceeded}
	return slices.MinFunc(jobs, func(a, b Job) int {
		return cmp.Compare(slices.Index(precedence, a.State), slices.Index(precedence, b.State))
	})
}

func receivedState(r *storage.Row, m *Message) JobState {
	switch {
	case m.State == Succeeded:
		return JobSucceeded
	case m.State == Failed:
		return JobFailed
	case m.isInHomeInbox():
		return JobWaiting
	case m.Running:
		return JobRunning
	case m.State == Retrying:
		return JobRetrying
	case r.DueIn > 0:
		return JobDelayed
	}
	return JobWaiting
}
