package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

// services are the databases of a command that can cover several. Only then do they have names.
type services struct {
	several   bool
	databases []database
	failed    []operator.ServiceError
}

// withServices adapts a command that covers all selected databases. It fails after the command
// has printed its result if one of them could not be read.
func (a *app) withServices(f func(ctx context.Context, s *services, args []string) error) func(*cobra.Command, []string) error {
	return a.run(func(ctx context.Context, args []string) error {
		s, err := a.openServices(ctx)
		if err != nil {
			return err
		}
		defer s.close()
		err = f(ctx, s, args)
		if len(s.failed) == 0 {
			return err
		}
		var lines []string
		for _, failure := range s.failed {
			lines = append(lines, strings.TrimPrefix(failure.Service+": ", ": ")+failure.Text)
		}
		if err != nil {
			lines = append(lines, err.Error())
		}
		return exitf(ExitFailure, "%s", strings.Join(lines, "\n"))
	})
}

func (a *app) openServices(ctx context.Context) (*services, error) {
	selected, err := a.selectedLocations()
	if err != nil {
		return nil, err
	}
	if len(selected) > 1 {
		return a.openSeveral(selected)
	}
	db, err := a.openTables(ctx, selected[0])
	if err != nil {
		return nil, err
	}
	db.Operator = db.WithAnswerTime(math.MaxInt64) // it keeps no other waiting
	return &services{databases: []database{db}}, nil
}

// openSeveral does not connect. It fails only for wrong usage.
func (a *app) openSeveral(all []location) (_ *services, usage error) {
	s := &services{several: true}
	databases, errs := make([]database, len(all)), make([]error, len(all))
	var opening sync.WaitGroup
	for i, loc := range all {
		opening.Go(func() { databases[i], errs[i] = a.openLazily(loc) })
	}
	opening.Wait()
	for i, err := range errs {
		switch name := all[i].service; {
		case err == nil:
			s.databases = append(s.databases, database{databases[i].Named(name).WithAnswerTime(a.answerTime), databases[i].store})
		case errors.As(err, new(exitError)):
			usage = cmp.Or(usage, fmt.Errorf("%s: %w", name, err))
		default:
			s.failed = append(s.failed, operator.ServiceError{Service: name, Text: err.Error(), Err: err})
		}
	}
	if usage != nil {
		s.close()
	}
	return s, usage
}

// openLazily bounds the DNS lookup of a mongodb+srv address, which takes no context.
func (a *app) openLazily(loc location) (database, error) {
	loc.lazy = true
	var db database
	opened := make(chan error, 1)
	go func() {
		var err error
		db, err = a.open(loc)
		opened <- err
	}()
	var late <-chan time.Time
	if strings.Contains(loc.address, "+srv://") {
		late = time.After(a.answerTime)
	}
	select {
	case err := <-opened:
		return db, err
	case <-late: // the lookup ends with the process
		return database{}, errors.New("the DNS lookup of the address gets no answer")
	}
}

// close does not wait for those of several databases that have stopped answering.
func (s *services) close() {
	var closing sync.WaitGroup
	for _, db := range s.databases {
		if s.several && s.hasFailed(db) {
			go db.close()
		} else {
			closing.Go(db.close)
		}
	}
	closing.Wait()
}

func (s *services) hasFailed(db database) bool {
	return slices.ContainsFunc(s.failed, func(e operator.ServiceError) bool { return e.Service == db.Service() })
}

// operators leaves out the databases that have failed.
func (s *services) operators() (working operator.Services) {
	for _, db := range s.databases {
		if !s.hasFailed(db) {
			working = append(working, db.Operator)
		}
	}
	return working
}

// watchEach calls read for each database that has not failed yet, and returns the results. It notes the failures.
func watchEach[T any](ctx context.Context, s *services, read func(context.Context, database) (T, error)) []T {
	values, failed := operator.Each(ctx, s.operators(), func(ctx context.Context, o *operator.Operator) (T, error) {
		return read(ctx, s.databases[slices.IndexFunc(s.databases, func(db database) bool { return db.Operator == o })])
	})
	s.failed = append(s.failed, failed...)
	return values
}

// readEach returns the values of the databases that can be read. A single one is waited for, and
// its failure is the error.
func readEach[T any](ctx context.Context, s *services, read func(context.Context, database) (T, error)) ([]T, error) {
	if !s.several {
		value, err := read(ctx, s.databases[0])
		return []T{value}, err
	}
	return watchEach(ctx, s, func(ctx context.Context, db database) (value T, err error) {
		if err = db.store.ping(ctx); err != nil {
			return value, err
		}
		if err = db.checkTables(ctx); err != nil {
			return value, err
		}
		return read(ctx, db)
	}), nil
}

func notFound(id string) error {
	return exitf(ExitNotFound, "no message has the id %s; it may have expired, or be in another service's database", id)
}
