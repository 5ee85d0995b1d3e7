// Package redistracker is an idempotency.Tracker in Redis (tested with 7.0).
//
// Effects happen at least once. If the process crashes or loses Redis before it records
// a success, the effect is repeated after Config.Claim. Keys are also lost by eviction
// (use maxmemory-policy noeviction), a restart without persistence, or a failover. Calls
// for one key do not overlap as long as fn respects its context. For exactly-once
// writes, use gormtracker.
package redistracker

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/internal/tenantkey"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/util/await"
)

// replyGrace is how long a reply may still take after the context has ended.
const replyGrace = 500 * time.Millisecond

// Tracker keeps keys in Redis. Its methods may be called concurrently. They return
// at most half a second after their context ends; a command that Redis has not replied
// to then runs on until the client's timeout.
type Tracker struct {
	client redis.UniversalClient
	cfg    Config
	err    error // why it cannot be used
}

var _ idempotency.Tracker = (*Tracker)(nil)

// The value of a key: that it is done, or who has claimed it.
const (
	done  = "done"
	claim = "claim:"
)

// settleTime bounds how long the end of a Once is written, after its context.
const settleTime = 5 * time.Second

// settle atomically replaces or deletes our claim. It is idempotent, because the client
// resends a command whose reply was lost.
const settle = `
local value = redis.call('GET', KEYS[1])
if value == ARGV[2] then return 1 end
if value ~= ARGV[1] then return 0 end
if ARGV[2] == '' then return redis.call('DEL', KEYS[1]) end
redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
return 1`

// New returns a Tracker without connecting. Validate and every other method report
// invalid arguments. The caller closes the client.
func New(client redis.UniversalClient, cfg Config) *Tracker {
	t := &Tracker{client: client, cfg: cfg.withDefaults(), err: cfg.Validate()}
	if client == nil {
		t.err = errors.Join(t.err, errors.New("redistracker: the client is nil"))
	}
	return t
}

// Validate reports what is wrong with the client or the Config given to New. It
// does not connect.
func (t *Tracker) Validate() error { return t.err }

// HasProcessed implements idempotency.Tracker.
func (t *Tracker) HasProcessed(ctx context.Context, key string) (bool, error) {
	if tenantkey.Applies(ctx) {
		return tenantkey.HasProcessed(ctx, t, key)
	}
	key = strings.Clone(key) // a command can outlive this call
	if err := t.usable(ctx, key); err != nil {
		return false, err
	}
	value, err := await.Value(ctx, replyGrace, func() (string, error) { return t.value(ctx, key) })
	if err != nil {
		return false, fmt.Errorf("redistracker: has processed: %w", err)
	}
	return value == done, nil
}

// MarkAsProcessed implements idempotency.Tracker. It restarts the key's retention and
// does not interrupt a running Once.
func (t *Tracker) MarkAsProcessed(ctx context.Context, key string) error {
	if tenantkey.Applies(ctx) {
		return tenantkey.MarkAsProcessed(ctx, t, key)
	}
	key = strings.Clone(key) // a command can outlive this call
	if err := t.usable(ctx, key); err != nil {
		return err
	}
	err := await.Error(ctx, replyGrace, func() error { return t.client.Set(ctx, t.name(key), done, t.cfg.Retention).Err() })
	if err != nil {
		return fmt.Errorf("redistracker: mark as processed: %w", err)
	}
	return nil
}

// Once implements idempotency.Tracker. It returns ErrInProgress without waiting. The
// context of fn ends before the claim expires. An error after fn has succeeded means
// that the key may not be recorded, so fn may run again after Config.Claim.
func (t *Tracker) Once(ctx context.Context, key string, fn func(ctx context.Context) error) error {
	if tenantkey.Applies(ctx) {
		return tenantkey.Once(ctx, t, key, fn)
	}
	key = strings.Clone(key) // a command can outlive this call
	if err := t.usable(ctx, key); err != nil {
		return err
	}
	mine := claim + rand.Text()
	// From before the claim was sent: it may begin at any moment from here on.
	fctx, cancel := context.WithTimeoutCause(ctx, t.cfg.Claim*9/10,
		fmt.Errorf("redistracker: fn has not returned within nine tenths of Config.Claim (%s): %w", t.cfg.Claim, context.DeadlineExceeded))
	defer cancel()
	fresh, err := await.Value(ctx, replyGrace, func() (bool, error) {
		fresh, err := t.take(ctx, key, mine)
		if late := expired(fctx); fresh && late != nil {
			_, _ = t.settle(ctx, key, mine, "")
			return false, fmt.Errorf("redistracker: once: the claim was confirmed too late to start: %w", late)
		}
		return fresh, err
	})
	if err != nil || !fresh {
		return err
	}
	return t.run(ctx, key, mine, func() error {
		if err := expired(fctx); err != nil {
			return err
		}
		return ctxtx.CallInOnce(fctx, fn)
	})
}

// expired returns an error if ctx has ended or its deadline has passed. It reads the clock, because in a process that was
// suspended, the context's timer may not have fired yet.
func expired(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}

// take claims the key. One that is done is not fresh.
func (t *Tracker) take(ctx context.Context, key, mine string) (fresh bool, err error) {
	ok, err := t.client.SetNX(ctx, t.name(key), mine, t.cfg.Claim).Result()
	if ok && err == nil {
		return true, nil
	}
	value := ""
	if err == nil {
		value, err = t.value(ctx, key)
	}
	switch {
	case err != nil:
		_, _ = t.settle(ctx, key, mine, "") // it may have been claimed without an answer
		return false, fmt.Errorf("redistracker: once: %w", err)
	case value == done:
		return false, nil
	case value == mine: // the client has sent it again, because no answer came
		return true, nil
	}
	return false, idempotency.ErrInProgress // or over in this moment
}

func (t *Tracker) run(ctx context.Context, key, mine string, fn func() error) (err error) {
	finish := func(value string) (bool, error) {
		return await.Value(ctx, replyGrace, func() (bool, error) { return t.settle(ctx, key, mine, value) })
	}
	ok := false
	defer func() {
		if !ok { // fn has failed, panicked or ended its goroutine
			_, _ = finish("") // else its claim ends by itself
		}
	}()
	if err := fn(); err != nil {
		return err
	}
	ok = true
	kept, err := finish(done)
	if err != nil {
		return fmt.Errorf("redistracker: once: fn succeeded but the key was not recorded, so it may run again: %w", err)
	}
	if !kept {
		return errors.New("redistracker: once: fn succeeded but the claim of the key was lost, so it may run again")
	}
	return nil
}

// settle ends a claim, also when the context has ended.
func (t *Tracker) settle(ctx context.Context, key, mine, value string) (kept bool, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleTime)
	defer cancel()
	n, err := t.client.Eval(ctx, settle, []string{t.name(key)}, mine, value, t.cfg.Retention.Milliseconds()).Int()
	return n == 1, err
}

// value is that of a key in Redis, "" if there is none.
func (t *Tracker) value(ctx context.Context, key string) (string, error) {
	value, err := t.client.Get(ctx, t.name(key)).Result()
	if errors.Is(err, redis.Nil) {
		return "", nil
	}
	return value, err
}

func (t *Tracker) name(key string) string {
	h := sha256.Sum256([]byte(key))
	return t.cfg.Prefix + hex.EncodeToString(h[:])
}

func (t *Tracker) usable(ctx context.Context, key string) error {
	switch {
	case t.err != nil:
		return t.err
	case key == "":
		return idempotency.ErrNoKey
	}
	return ctx.Err()
}
