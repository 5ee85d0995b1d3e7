package jobs

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Scan is the application's own row of docs/background-jobs.md.
type Scan struct {
	ID     string
	Team   string `gorm:"index;size:100"`
	State  string
	Result string
}

var errGone = errors.New("the image is gone")

// scanner is an application whose workers run one job for each scan.
type scanner struct {
	t     *testing.T
	store *gormstore.Store
	db    *gorm.DB
	api   *cap.Bus
}

func eachScanner(t *testing.T, test func(s scanner)) {
	t.Helper()
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		harness.Must(t, store.DB().AutoMigrate(&Scan{}))
		test(scanner{t, store, store.ContextDB(), newAPI(t, store)})
	})
}

func (s scanner) request(ctx context.Context, id, team string) error {
	return s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := s.api.Publish(ctx, tx, "scan.requested", id, cap.WithID(id)); err != nil {
			return err
		}
		return tx.Create(&Scan{ID: id, Team: team, State: "open"}).Error
	})
}

func (s scanner) mark(ctx context.Context, id, state, result string) error {
	return s.db.WithContext(ctx).Model(&Scan{ID: id}).Updates(Scan{State: state, Result: result}).Error
}

// run has a worker with two attempts finish a new scan, and compares its row and its job.
func (s scanner) run(handle func(context.Context, string) error, change func(*cap.Options), wantRow string, wantState operator.JobState) {
	s.t.Helper()
	id := cap.NewID()
	harness.Must(s.t, s.request(s.t.Context(), id, id))
	sub := harness.Subscribe("scan.requested", handle, subscribe.FailedRetryCount(2))
	worker := harness.StartBus(s.t, s.store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(sub), change)
	waitForJob(s.t, operatorOf(s.t, s.api), id, wantState)
	harness.WaitStoreIdle(s.t, s.store)
	harness.Stop(s.t, worker)
	var scan Scan
	harness.Must(s.t, s.store.DB().Take(&scan, "team = ?", id).Error)
	if got := scan.State + ": " + scan.Result; got != wantRow {
		s.t.Errorf("the row is %q, want %q", got, wantRow)
	}
}

func unchanged(*cap.Options) {}

func TestMarkSurvivesAnErrorOnlyOutsideTheTransaction(t *testing.T) {
	t.Parallel()
	eachScanner(t, func(s scanner) {
		for _, result := range []error{errGone, subscribe.Reject(errGone)} {
			s.run(func(ctx context.Context, id string) error {
				return errors.Join(result, s.mark(ctx, id, "failed", "lost"))
			}, unchanged, "open: ", operator.JobFailed)
		}
		s.run(func(ctx context.Context, id string) error {
			return errors.Join(errGone, s.mark(cap.ContextWithTx(ctx, cap.NoTx), id, "retrying", "kept"))
		}, unchanged, "retrying: kept", operator.JobFailed)
	})
}

func TestCallbackMarksEveryFailureAndOnErrorNone(t *testing.T) {
	t.Parallel()
	eachScanner(t, func(s scanner) {
		callback := func(o *cap.Options) {
			o.FailedThresholdCallback = func(ctx context.Context, f cap.FailedInfo) {
				if err := s.mark(ctx, f.Message.ID, "failed", fmt.Sprint("rejected ", f.Rejected)); err != nil {
					cap.PostponeCallback(ctx)
				}
			}
		}
		fail := func(context.Context, string) error { return errGone }
		s.run(fail, callback, "failed: rejected false", operator.JobFailed)
		s.run(func(context.Context, string) error { panic(errGone) }, callback, "failed: rejected false", operator.JobFailed)
		s.run(func(context.Context, string) error { return subscribe.Reject(errGone) }, callback, "failed: rejected true", operator.JobFailed)

		s.run(fail, func(o *cap.Options) {
			o.Middleware = []subscribe.Middleware{subscribe.OnError(func(ctx context.Context, err error) error {
				info, _ := cap.InfoFromContext(ctx)
				return errors.Join(err, s.mark(ctx, info.Message.ID, "failed", "lost"))
			})}
		}, "open: ", operator.JobFailed)
	})
}

func TestExpectedOutcomeAndLastAttemptEndWithTheOwnRow(t *testing.T) {
	t.Parallel()
	eachScanner(t, func(s scanner) {
		s.run(func(ctx context.Context, id string) error {
			return s.mark(ctx, id, "skipped", errGone.Error())
		}, unchanged, "skipped: the image is gone", operator.JobSucceeded)
		s.run(func(ctx context.Context, id string) error {
			info, _ := cap.InfoFromContext(ctx)
			if info.Attempt < info.MaxAttempts {
				return errGone
			}
			return s.mark(ctx, id, "unavailable", fmt.Sprint("attempt ", info.Attempt))
		}, unchanged, "unavailable: attempt 2", operator.JobSucceeded)
	})
}

func TestOwnTableHasTheLabelAndOnlyTheCommittedResult(t *testing.T) {
	t.Parallel()
	eachScanner(t, func(s scanner) {
		s.run(func(ctx context.Context, id string) error {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
				return errors.Join(errGone, s.mark(ctx, id, "done", "of a failed attempt"))
			}
			return s.mark(ctx, id, "done", "")
		}, unchanged, "done: ", operator.JobSucceeded)

		id := cap.NewID()
		harness.Must(s.t, s.request(s.t.Context(), id, "payments"))
		if err := s.request(s.t.Context(), id, "payments"); !errors.Is(err, cap.ErrDuplicate) {
			s.t.Errorf("a second request gives %v", err)
		}
		harness.SameElements(s.t, harness.Strings(s.t, s.store.DB(), "SELECT id FROM scans WHERE team = ?", "payments"), []string{id})
	})
}
