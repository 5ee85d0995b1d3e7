package encryption

import (
	"bytes"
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

func TestKeyIsFetchedOnceUntilItsRefresh(t *testing.T) {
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
		for range 200 { // the refresh starts after 200 seconds, and takes three
			if err := openVector(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		synctest.Wait()
		if err := openVector(t.Context(), c); !errors.Is(err, ErrKeyDestroyed) || c.Outage() != nil {
			t.Errorf("after the refresh: %v, and the outage %v", err, c.Outage())
		}
	})
}

func TestKeyInUseOutlastsFailedFetchesUntilCacheTime(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		failures int64
		usable   time.Duration
	}{{1, 3 * time.Minute}, {1000, time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			var fetches atomic.Int64
			cipher := New(Config{CacheTime: time.Minute, Keys: sourceFunc(func() error {
				if n := fetches.Add(1); n > 1 && n <= 1+c.failures {
					return errors.New("down")
				}
				return nil
			})})
			start := time.Now()
			for time.Since(start) < 3*time.Minute && openVector(t.Context(), cipher) == nil {
				time.Sleep(100 * time.Millisecond)
			}
			if usable := time.Since(start); usable != c.usable || fetches.Load() > 22 {
				t.Errorf("with %d failures, the key is usable for %s, and fetched %d times", c.failures, usable, fetches.Load())
			}
		})
	}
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

// rotatingKeys has a new current key after the first minute, and fails the first fetch of it.
type rotatingKeys struct{ failed *atomic.Bool }

func (rotatingKeys) CurrentKeyID(context.Context, string) (string, error) {
	if time.Now().UTC().Minute() == 0 {
		return "first", nil
	}
	return "rotated", nil
}

func (k rotatingKeys) Key(_ context.Context, _, id string) ([]byte, error) {
	if id == "rotated" && !k.failed.Swap(true) {
		return nil, errors.New("down")
	}
	return unhex(vectorKey), nil
}

func TestRotationOutlastsAFailedFetchOfTheNewKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var failed atomic.Bool
		c := New(Config{Keys: rotatingKeys{&failed}})
		var sealed []byte
		for range 300 {
			var err error
			if sealed, err = c.Seal(t.Context(), &transport.Message{ID: vectorID}, ""); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if !bytes.Contains(sealed, []byte("rotated")) || !failed.Load() || c.Outage() != nil {
			t.Errorf("the last envelope is %q, and the outage %v", sealed, c.Outage())
		}
	})
}
