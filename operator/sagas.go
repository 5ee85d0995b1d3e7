package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// The actions on sagas.
const (
	ActionRetrySaga   Action = "retry saga"
	ActionResolveSaga Action = "resolve saga"
)

// ErrNoAttention is the refusal for a saga that has nothing to retry or resolve.
var ErrNoAttention = errors.New("the saga does not need attention")

// SagaFilter selects sagas. Its zero value selects the newest.
type SagaFilter struct {
	Name   string
	Status sagastate.Status
	After  string // the Run of the last saga of the previous page
	Limit  int    // defaults to DefaultLimit
}

// Sagas lists sagas, newest first. A storage without the saga table has none.
func (o *Operator) Sagas(ctx context.Context, f SagaFilter) ([]*sagastate.Saga, error) {
	statuses, limit := sagastate.Statuses(), cmp.Or(f.Limit, DefaultLimit)
	if limit < 1 || limit > storage.MaxPage || f.Status != "" && !slices.Contains(statuses, f.Status) {
		return nil, fmt.Errorf("operator: sagas: %w: the limit must be 1 to %d, and the status one of %s", ErrInvalid, storage.MaxPage, statuses)
	}
	if f.Status != "" {
		statuses = []sagastate.Status{f.Status}
	}
	var all []*sagastate.Saga
	store, err := sagastate.Open(o.storage)
	for i := 0; i < len(statuses) && err == nil; i++ {
		var found []*sagastate.Saga
		found, err = store.List(ctx, storage.SagaQuery{SagaKey: storage.SagaKey{Name: f.Name}, Status: string(statuses[i]), BeforeRun: f.After, Limit: limit})
		all = append(all, found...)
	}
	if err != nil && !errors.Is(err, storage.ErrNoSagas) {
		return nil, fmt.Errorf("operator: sagas: %w", err)
	}
	slices.SortFunc(all, func(a, b *sagastate.Saga) int { return cmp.Compare(b.Run, a.Run) })
	all = slices.CompactFunc(all, func(a, b *sagastate.Saga) bool { return a.Run == b.Run }) // its status has just changed
	return all[:min(len(all), limit)], nil
}

// Saga reads a saga by its name and business id. It can fail with sagastate.ErrNotFound.
func (o *Operator) Saga(ctx context.Context, name, id string) (s *sagastate.Saga, err error) {
	store, err := sagastate.Open(o.storage)
	if err == nil {
		s, err = store.Get(ctx, name, id)
	}
	if errors.Is(err, storage.ErrNoSagas) {
		err = sagastate.ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("operator: saga %.100s %.255q: %w", name, id, err)
	}
	return s, nil
}

// UnservedSagaVersions returns the versions of a definition that have sagas in progress
// but no running coordinator. It reads all those sagas.
func (o *Operator) UnservedSagaVersions(ctx context.Context, name string) (versions []string, err error) {
	store, err := sagastate.Open(o.storage)
	if err != nil {
		return nil, fmt.Errorf("operator: sagas: %w", err)
	}
	definitions, err := store.UnfinishedDefinitions(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("operator: sagas: %w", err)
	}
	instances, err := o.Instances(ctx)
	if err != nil {
		return nil, err
	}
	for _, definition := range definitions {
		version, _, _ := strings.Cut(definition, "-")
		coordinates := func(s Subscription) bool { return strings.HasSuffix(s.Topic, sagastate.ReplyTopic(name, version)) }
		if !slices.ContainsFunc(instances, func(in Instance) bool { return in.Unreported || slices.ContainsFunc(in.Subscriptions, coordinates) }) {
			versions = append(versions, version)
		}
	}
	return slices.Compact(versions), nil
}

// RetrySaga sends the commands that need attention again. A coordinator does so at its
// next poll.
func (o *Operator) RetrySaga(ctx context.Context, name, id string) (Result, error) {
	return o.repairSaga(ctx, ActionRetrySaga, sagastate.Retry, name, id, "", "")
}

// ResolveSaga declares that a step's command, which needs attention, has been carried out
// by hand, so the saga continues without it. For a cancel command, it declares that the
// action has no effect. A resolved action has no result. The note is kept in the audit log.
func (o *Operator) ResolveSaga(ctx context.Context, name, id, step, note string) (Result, error) {
	if step == "" || note == "" {
		return Result{}, fmt.Errorf("operator: resolve saga: %w: name the step, and note what was done", ErrInvalid)
	}
	return o.repairSaga(ctx, ActionResolveSaga, sagastate.Resolve, name, id, step, fmt.Sprintf(" step=%q note=%q", step, note))
}

func (o *Operator) repairSaga(ctx context.Context, a Action, repair sagastate.Repair, name, id, step, details string) (Result, error) {
	if _, err := o.Saga(ctx, name, id); err != nil {
		return Result{}, err
	}
	return o.audited(ctx, a, fmt.Sprintf("saga=%q id=%q%s", name, id, details), func(r *Result, _ func()) error {
		err := o.changeSaga(ctx, name, id, func(s *sagastate.Saga) error { return requestRepair(s, repair, step) })
		if errors.Is(err, ErrNoAttention) {
			r.Refused, r.Refusals = 1, []Refusal{{ID: id, Err: err, Why: err.Error()}}
			return nil
		} else if err == nil {
			r.Done = 1
		}
		return err
	})
}

// requestRepair marks one step, or all if step is empty.
func requestRepair(s *sagastate.Saga, repair sagastate.Repair, step string) error {
	err := ErrNoAttention
	if step != "" {
		err = fmt.Errorf("%w in step %.100q", err, step)
	}
	for _, st := range s.Steps {
		if call := st.InFlight(); call != nil && call.Stuck && (step == "" || step == st.Name) {
			call.Stuck, call.Repair, s.Due, err = false, repair, time.Now().UTC(), nil
		}
	}
	s.Status = s.ActiveStatus()
	return err
}

func (o *Operator) changeSaga(ctx context.Context, name, id string, change func(*sagastate.Saga) error) error {
	store, err := sagastate.Open(o.storage)
	if err != nil {
		return err
	}
	tx, err := o.storage.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	s, err := store.Lock(ctx, tx, name, id)
	if err != nil {
		return err
	}
	if err := change(s); err != nil {
		return err
	}
	record, err := s.Record()
	if err != nil {
		return err
	}
	if err := store.UpdateSaga(ctx, tx, record); err != nil {
		return err
	}
	return tx.Commit()
}
