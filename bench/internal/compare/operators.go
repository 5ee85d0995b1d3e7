package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	command "github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/subscribe"
)

// step is something that a person or a probe waits for.
type step struct {
	name string
	do   func() error
}

// timeSteps adds the duration of each step to figures.
func timeSteps(figures map[string]float64, steps ...step) error {
	for _, s := range steps {
		begun := time.Now()
		if err := s.do(); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		figures["ms for "+s.name] = micros(time.Since(begun)) / 1000
	}
	return nil
}

// command returns a step that runs the command line in this process, on new connections.
func (s *service) command(ctx context.Context, args ...string) step {
	return step{"gocap " + args[0], func() error {
		var stderr strings.Builder
		env := command.Env{Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: &stderr, Getenv: func(string) string { return "" }}
		if code := command.Run(ctx, append(args, "--db", s.dsn), env); code != 0 {
			return fmt.Errorf("exit code %d: %s", code, stderr.String())
		}
		return nil
	}}
}

// inspect times Health, a new dashboard's overview, "gocap stats" and further steps.
func (s *service) inspect(ctx context.Context, further ...step) (map[string]float64, error) {
	viewer := func(*http.Request) dashboard.User { return dashboard.User{Name: "bench", Role: dashboard.Viewer} }
	d, err := dashboard.New(dashboard.Config{Bus: s.bus, Authorizer: dashboard.AuthorizerFunc(viewer)})
	if err != nil {
		return nil, err
	}
	defer d.Close()
	page := func(name, target string) step {
		return step{name, func() error {
			w := httptest.NewRecorder()
			d.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, target, nil))
			if w.Code != http.StatusOK {
				return fmt.Errorf("status %d", w.Code)
			}
			return nil
		}}
	}
	health := step{"Health", func() error {
		if h := s.bus.Health(ctx); h.Waiting != "" {
			return errors.New(h.Waiting)
		}
		return nil
	}}
	steps := []step{
		health, s.command(ctx, "stats"),
		page("the first overview", "/"), page("the overview's exact counts", "/?exact"), page("a later overview", "/"),
	}
	figures := map[string]float64{}
	return figures, timeSteps(figures, append(steps, further...)...)
}

// copyOnlyRow fills the inbox up to $1 rows with copies of its only one. If that has a key, the copies have $2 other keys.
const copyOnlyRow = `INSERT INTO cap_received
	(id, owner, due_at, added_at, updated_at, status, retries, last_error, version, group_name, subscriber, name, message_id, ordering_key, headers, body)
SELECT ('01990000-0000-7000-8000-' || lpad(to_hex(i), 12, '0'))::uuid, owner, due_at, added_at, updated_at, status, retries, last_error,
	version, group_name, subscriber, name, lpad(i::text, 8, '0')::bytea, md5((i % $2::int)::text)::bytea || ordering_key, headers, body
FROM cap_received, generate_series(2, $1::int) AS i`

// fillInbox publishes a message, waits until its row meets an SQL condition, and copies that up to the variant's number of messages.
// With 0 keys, the rows have none.
func (s *service) fillInbox(ctx context.Context, keys int, condition string) error {
	var opts []cap.PublishOption
	if keys > 0 {
		opts = append(opts, cap.WithKey("first"))
	}
	if err := s.bus.Publish(ctx, cap.NoTx, topic, json.RawMessage(s.body()), opts...); err != nil {
		return err
	}
	if err := s.awaitInbox(ctx, 1, condition); err != nil {
		return err
	}
	if _, err := s.tables.DB().ConnPool.ExecContext(ctx, copyOnlyRow, s.messages, max(keys, 1)); err != nil {
		return err
	}
	return s.settle(ctx)
}

// blockedKeys times the operator's views of keys that each have two messages, of which the first waits an hour for its retry.
func blockedKeys(o options) []scenario {
	return onRabbit(o, "blocked keys", 1, variant{"gocap", 200_000, workload(func(ctx context.Context, s *service) (measure, error) {
		failing := func(context.Context, json.RawMessage) error { return subscribe.RetryAfter(time.Hour, errPartnerDown) }
		if err := s.addInstances(ctx, 1, subscribe.To(topic, failing)); err != nil {
			return measure{}, err
		}
		if err := s.fillInbox(ctx, s.messages/2, "due_at > now() + interval '1 minute'"); err != nil {
			return measure{}, err
		}
		figures, err := s.inspect(ctx, s.command(ctx, "keys"))
		return measure{messages: s.messages, figures: figures}, err
	})})
}

// absentName is that of the subscription without an instance.
const absentName = "absent"

// leaveBacklog leaves an instance running whose group also has another subscription, and fills the backlog of that one.
func (s *service) leaveBacklog(ctx context.Context, keys int, running, absent subscribe.Subscription) error {
	if err := s.addInstances(ctx, 1, running, absent); err != nil {
		return err
	}
	if err := errors.Join(s.bus.Stop(ctx), s.addInstances(ctx, 1, running)); err != nil {
		return err
	}
	if err := s.fillInbox(ctx, keys, "true"); err != nil {
		return err
	}
	return rest(ctx, s.scaled(metadata.SyncInterval)) // Health learns of the absence in that time.
}

// absentSubscription times the operator's views of a subscription that has a backlog and no instance. It then
// measures the first tenth of that backlog after the subscription has returned.
func absentSubscription(o options) []scenario {
	returning := func(keys int) setup {
		return workload(func(ctx context.Context, s *service) (measure, error) {
			t := newTally(s.messages)
			running := subscribe.To("other", nothing)
			absent := subscribe.To(topic, sleeping(0, t), subscribe.Name(absentName))
			if err := s.leaveBacklog(ctx, keys, running, absent); err != nil {
				return measure{}, err
			}
			figures, err := s.inspect(ctx, s.command(ctx, "unsubscribe", s.group(), absentName, "--dry-run"))
			if err != nil {
				return measure{}, err
			}
			awaitHandled := func(n int) func() error {
				return func() error {
					return until(ctx, func() (bool, error) { return s.messages-int(t.left.Load()) >= n, nil })
				}
			}
			start := func() error { return s.addInstances(ctx, 1, running, absent) }
			if err := timeSteps(figures, step{"Start", start}, step{"the first handler after Start", awaitHandled(1)}); err != nil {
				return measure{}, err
			}
			firstTenth := s.messages / 10
			m, err := timed(firstTenth, awaitHandled(firstTenth))
			m.figures = figures
			return m, err
		})
	}
	return onRabbit(o, "absent subscription", 1, variant{"without keys", 1_000_000, returning(0)}, variant{"10,000 keys", 1_000_000, returning(10_000)})
}

// removedSubscription measures how fast "gocap unsubscribe" gives up such a backlog.
func removedSubscription(o options) []scenario {
	return onRabbit(o, "removed subscription", 1, variant{"gocap", 200_000, workload(func(ctx context.Context, s *service) (measure, error) {
		absent := subscribe.To(topic, nothing, subscribe.Name(absentName))
		if err := s.leaveBacklog(ctx, 0, subscribe.To("other", nothing), absent); err != nil {
			return measure{}, err
		}
		return timed(s.messages, s.command(ctx, "unsubscribe", s.group(), absentName, "--yes").do)
	})})
}
