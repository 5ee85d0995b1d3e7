// Package testspy records the failures of a test function instead of failing the
// real test, for testing conformance suites and test helpers.
package testspy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Spy is the testing.TB of an observed function. Read its fields after Run returns.
type Spy struct {
	testing.TB

	Failures, Logs []string
	Written        bytes.Buffer // through Output
	Ended          bool         // by Fatal or Fatalf

	ctx      context.Context //nolint:containedctx // what Context returns
	mu       sync.Mutex
	cleanups []func()
}

// Run calls test and then its clean-ups. Methods that Spy lacks go to parent.
func Run(ctx context.Context, parent testing.TB, test func(testing.TB)) *Spy { //nolint:thelper // parent may be nil
	ctx, cancel := context.WithCancel(ctx)
	s := &Spy{TB: parent, ctx: ctx}
	var wg sync.WaitGroup
	wg.Go(func() { test(s) })
	wg.Wait()
	cancel()
	for _, f := range slices.Backward(s.cleanups) {
		wg.Go(f) // it may call Fatalf too
		wg.Wait()
	}
	return s
}

// Text returns the failures and logs.
func (s *Spy) Text() (text string) {
	s.locked(func() { text = strings.Join(slices.Concat(s.Failures, s.Logs), "\n") })
	return text
}

func (s *Spy) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

//revive:disable:exported The methods below implement testing.TB and io.Writer.

func (s *Spy) Helper()                  {}
func (s *Spy) Context() context.Context { return s.ctx }
func (s *Spy) Output() io.Writer        { return s }
func (s *Spy) Cleanup(f func())         { s.locked(func() { s.cleanups = append(s.cleanups, f) }) }
func (s *Spy) Error(args ...any)        { s.Errorf("%s", fmt.Sprint(args...)) }
func (s *Spy) Fatal(args ...any)        { s.Fatalf("%s", fmt.Sprint(args...)) }
func (s *Spy) FailNow()                 { s.Fatal() }

func (s *Spy) Logf(format string, args ...any) {
	s.locked(func() { s.Logs = append(s.Logs, fmt.Sprintf(format, args...)) })
}

func (s *Spy) Errorf(format string, args ...any) {
	s.locked(func() { s.Failures = append(s.Failures, fmt.Sprintf(format, args...)) })
}

func (s *Spy) Fatalf(format string, args ...any) {
	s.Errorf(format, args...)
	s.locked(func() { s.Ended = true })
	runtime.Goexit()
}

func (s *Spy) Failed() (failed bool) {
	s.locked(func() { failed = len(s.Failures) > 0 })
	return failed
}

func (s *Spy) Write(b []byte) (n int, err error) {
	s.locked(func() { n, err = s.Written.Write(b) })
	return n, err
}

// Name is empty without a parent.
func (s *Spy) Name() string {
	if s.TB == nil {
		return ""
	}
	return s.TB.Name()
}
