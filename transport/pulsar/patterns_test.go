package pulsar

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

func TestReceiversShareOnlyARequestThatBeganAfterTheirCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reader, requests := newPatternReader(), 0
		expect := func(want string) {
			got, err := reader.read(t.Context(), func() ([]string, error) {
				requests++
				time.Sleep(maxSharingWait / 4)
				return []string{strconv.Itoa(requests)}, nil
			})
			if err != nil || !slices.Equal(got, []string{want}) {
				t.Errorf("got the answer to request %v (%v), want %s", got, err, want)
			}
		}
		var receivers sync.WaitGroup
		receivers.Go(func() { expect("1") })
		synctest.Wait()
		for range 40 {
			receivers.Go(func() { expect("2") })
		}
		receivers.Wait()
		expect("3")
	})
}

func TestAFailedRequestForPatternsIsNotShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reader, refused := newPatternReader(), errors.New("refused")
		results := []error{nil, refused, nil}
		read := func(ctx context.Context) error {
			_, err := reader.read(ctx, func() (_ []string, err error) {
				time.Sleep(maxSharingWait / 4)
				err, results = results[0], results[1:]
				return nil, err
			})
			return err
		}
		var receivers sync.WaitGroup
		for _, want := range slices.Clone(results) {
			receivers.Go(func() {
				if err := read(t.Context()); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), maxSharingWait/8)
		defer cancel()
		if err := read(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a receiver whose context ends while it waits got %v", err)
		}
		receivers.Wait()
		if len(results) > 0 {
			t.Error("the last receiver made no request")
		}
	})
}

func TestAHungRequestForPatternsEndsNoOtherReceiver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reader := newPatternReader()
		read := func(latency time.Duration) error {
			return broker.Within(t.Context(), func(ctx context.Context) error {
				_, err := reader.read(ctx, func() ([]string, error) { return nil, broker.Sleep(ctx, latency) })
				return err
			})
		}
		var receivers sync.WaitGroup
		receivers.Go(func() {
			if read(time.Hour) == nil {
				t.Error("the request did not hang")
			}
		})
		for range 20 { // a slow admin API, and calls that overlap
			time.Sleep(time.Second)
			receivers.Go(func() {
				if err := read(6 * time.Second); err != nil {
					t.Error(err)
				}
			})
		}
		receivers.Wait()
	})
}
