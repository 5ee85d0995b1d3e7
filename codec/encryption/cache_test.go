package encryption

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/transport"
)

// sourceFunc is called for each fetch of the key.
type sourceFunc func() error

func (sourceFunc) CurrentKeyID(context.Context, string) (string, error) { return "k1", nil }

func (f sourceFunc) Key(context.Context, string, string) ([]byte, error) {
	return unhex(vectorKey), f()
}

func openVector(ctx context.Context, c Cipher) error {
	_, err := c.Open(ctx, &transport.Message{ID: vectorID, Body: unhex(vectorEnvelope)}, "")
	return err
}

func TestKeyIsFetchedOnceForCacheTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var fetches atomic.Int64
		c := New(Config{Keys: sourceFunc(func() error {
			if time.Sleep(3 * time.Second); fetches.Add(1) > 1 {
				return ErrKeyDestroyed
			}
			return nil
		})})
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := openVector(short, c); !errors.Is(err, ErrUnavailable) {
			t.Errorf("with a short deadline: %v", err)
		}
		for range 297 {
			if err := openVector(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if err := openVector(t.Context(), c); !errors.Is(err, ErrKeyDestroyed) || c.Outage() != nil {
			t.Errorf("after five minutes: %v, and the outage %v", err, c.Outage())
		}
	})
}

func TestSourceThatHangsBlocksOneCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{Keys: sourceFunc(func() error {
			<-t.Context().Done()
			panic("late")
		})})
		if err := openVector(t.Context(), c); !errors.Is(err, ErrUnavailable) || c.Outage() == nil {
			t.Fatalf("got %v, and the outage %v", err, c.Outage())
		}
		time.Sleep(failureTime)
		results := make(chan error, 10)
		for range 10 {
			go func() { results <- openVector(t.Context(), c) }()
		}
		if synctest.Wait(); len(results) != 9 {
			t.Errorf("%d of 10 callers have returned, want 9", len(results))
		}
	})
}

func TestCacheIsBounded(t *testing.T) {
	t.Parallel()
	c := New(Config{Keys: ring(t, "k1")})
	for i := range maxCached/2 + 10 {
		if _, err := c.Seal(t.Context(), &transport.Message{Headers: map[string]string{"t": strconv.Itoa(i)}}, "t"); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(c.shared.cache().entries); n != maxCached {
		t.Errorf("%d entries, want %d", n, maxCached)
	}
}
