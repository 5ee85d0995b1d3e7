package schema

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestBusRunsOnTablesThatOthersCreate: the operator applies the texts, and the bus makes
// nothing. What is missing is named, and what is not needed is not missed.
func TestBusRunsOnTablesThatOthersCreate(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	byHand := func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		list, err := store.Migrations()
		harness.Must(t, err)
		for _, m := range list {
			harness.Must(t, store.DB().Exec(m.Up).Error)
		}
	}
	for name, c := range map[string]struct {
		none     bool
		then     string
		wantText string // the error of Start; "": it starts
		logs     string
	}{
		"all there":      {},
		"no table":       {none: true, wantText: "migration 1, messages"},
		"no inbox":       {then: "DROP TABLE cap_received", wantText: "cap_received"},
		"no heartbeats":  {then: "DROP TABLE cap_instances", wantText: "cap_instances"},
		"a column less":  {then: "ALTER TABLE cap_published DROP COLUMN takeovers", wantText: "takeovers"},
		"an index less":  {then: "DROP INDEX cap_published_due"},
		"no deleting":    {then: "CREATE TRIGGER keep BEFORE DELETE ON cap_published BEGIN SELECT RAISE(ABORT, 'DELETE denied'); END", logs: "DELETE denied"},
		"a column added": {then: "ALTER TABLE cap_published ADD COLUMN note TEXT"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := harness.OpenSQLite(t, harness.SQLitePath(t))
			if !c.none {
				byHand(t, store)
			}
			if c.then != "" {
				harness.Must(t, store.DB().Exec(c.then).Error)
			}
			var j harness.Journal
			var log harness.LogBuffer
			bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), harness.WithLog(&log, slog.LevelWarn), func(o *cap.Options) {
				o.SkipMigrations, o.SucceedMessageExpiredAfter, o.CollectorCleaningInterval = true, 10*time.Millisecond, 20*time.Millisecond
			})
			if c.wantText != "" {
				if err := bus.Start(t.Context()); err == nil || !strings.Contains(err.Error(), c.wantText) {
					t.Errorf("Start: %v, want an error that names %s", err, c.wantText)
				}
				return
			}
			harness.Start(t, bus)
			j.WaitExactly(t, store.DB(), harness.PublishRange(t, bus, "t", 0, 5))
			if c.logs != "" {
				testwait.Eventually(t, "it is logged", func() bool { return strings.Contains(log.String(), c.logs) })
			}
		})
	}
}

// TestOverlongNamesAreRefused: names that are too long are refused where they are given,
// before the transaction is touched, with the limit; all others arrive whole.
func TestOverlongNamesAreRefused(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const limit = 255
	var j harness.Journal
	var subs []subscribe.Subscription
	var topics []string
	start := func(prefix string, subs ...subscribe.Subscription) error {
		// Each start has its own tables, because a subscription outlasts its bus.
		store, q := harness.OpenSQLite(t, harness.SQLitePath(t)), memqueue.New(memqueue.Config{})
		bus, err := cap.New(harness.Options(store, q, harness.WithSubscriptions(subs...), func(o *cap.Options) { o.TopicNamePrefix, o.GroupNamePrefix = prefix, prefix }))
		if err == nil {
			err = bus.Start(t.Context())
		}
		if err == nil {
			harness.Must(t, bus.Stop(t.Context()))
		}
		return err
	}
	handler := func(ctx context.Context, _ string) error {
		info, _ := cap.InfoFromContext(ctx)
		return j.Handle(ctx, info.Message.Topic)
	}
	for _, bytes := range []int{1, 50, 51, 199, 200, 201, 255, 256, 1000} {
		for _, char := range []string{"t", "世"} {
			name := strings.Repeat(char, max(1, bytes/len(char)))
			sub := subscribe.To(name, handler, subscribe.Group("g"))
			if len(name) <= limit && !slices.Contains(topics, name) {
				topics, subs = append(topics, name), append(subs, sub)
			} else if len(name) > limit {
				if err := start("", sub); err == nil || !strings.Contains(err.Error(), "at most 255") {
					t.Errorf("a topic of %d bytes: %v", len(name), err)
				}
			}
			tooLong := len(name)+len(".v1") > limit // the name of the queue
			if err := start("", subscribe.To("t", handler, subscribe.Group(name), subscribe.Name(fmt.Sprint(char, bytes, "n")))); tooLong != (err != nil) || tooLong && !strings.Contains(err.Error(), "at most 255") {
				t.Errorf("a group of %d bytes: %v", len(name), err)
			}
			tooLong = len(name)+len("pre..v1") > limit
			if err := start("pre", subscribe.To(name, handler, subscribe.Group(name))); tooLong != (err != nil) {
				t.Errorf("a topic and group of %d bytes with a prefix: %v", len(name), err)
			}
		}
	}
	store, q := harness.OpenSQLite(t, harness.SQLitePath(t)), memqueue.New(memqueue.Config{})
	bus := harness.StartBus(t, store, q, harness.WithSubscriptions(subs...))
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		for _, long := range []string{strings.Repeat("t", 256), strings.Repeat("世", 86), strings.Repeat("t", 1000)} {
			if err := bus.Publish(t.Context(), tx, long, "x"); err == nil || !strings.Contains(err.Error(), "at most 255") {
				t.Errorf("publish to a topic of %d bytes: %v", len(long), err)
			}
		}
		for _, topic := range topics {
			if err := bus.Publish(t.Context(), tx, topic, "x"); err != nil {
				return err
			}
		}
		return nil
	}))
	harness.WaitIdle(t, store.DB())
	j.Exactly(t, topics)
}
