// Package incident measures the dashboard on large tables with many failures and a backlog.
package incident

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"runtime"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/dashboard"
)

const (
	backlog = 14_000
	// failedEvery is the distance between two failed rows among the finished ones.
	failedEvery = 50

	fourCauses = `CASE i % 200 - i % 50 WHEN 0 THEN concat('no such customer: cus_N', i) WHEN 50 THEN 'violates fk_OrderItems'
		WHEN 100 THEN concat('charge order ', i, ': the gateway replied with status 503') ELSE 'context deadline exceeded' END`
	distinctCauses = `concat('status ', seq % 9973, ', code ', seq % 9967)`
)

// Run runs the subcommand.
func Run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("incident", flag.ExitOnError)
	databases := flags.String("databases", "postgres,mariadb", "databases, separated by commas")
	finished := flags.Int("rows", 1_000_000, "finished rows in each table; 2 % of those in the inbox have failed")
	rounds := flags.Int("rounds", 6, "pairs of five-second periods of draining, with and without viewers")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	if *finished < 20_000 || *rounds < 1 {
		return errors.New("-rows must be at least 20000, and -rounds at least 1")
	}
	for database := range strings.SplitSeq(*databases, ",") {
		fmt.Printf("%s: %d finished rows in each table, and a backlog of %d\n", database, *finished, backlog)
		t, err := open(ctx, database)
		if err == nil {
			err = errors.Join(measure(ctx, t, *finished, *rounds), t.remove(ctx))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", database, err)
		}
	}
	return nil
}

func newDashboard(cfg dashboard.Config) (*dashboard.Dashboard, error) {
	cfg.Authorizer = dashboard.AuthorizerFunc(func(*http.Request) dashboard.User { return dashboard.User{Role: dashboard.Operator} })
	return dashboard.New(cfg)
}

func measure(ctx context.Context, t *tables, finished, rounds int) error {
	d, err := newDashboard(dashboard.Config{Storage: t.Store})
	if err != nil {
		return err
	}
	defer d.Close()
	failures := finished / failedEvery
	inbox := rows{count: finished, subscriber: "charge", over: 5 * time.Hour, failed: fmt.Sprintf("i %% %d = 0", failedEvery), errorText: fourCauses}
	for _, step := range []func() error{
		func() error { return t.Migrate(ctx) },
		func() error {
			return t.fill(ctx, inbox, rows{count: finished, over: inbox.over}, rows{count: backlog, subscriber: "mail", waiting: true})
		},
		func() error { return measurePages(ctx, d, finished) },
		func() error { return measureCauses(ctx, d, "four causes", failures) },
		func() error { return measureViewers(ctx, t, rounds) },
		func() error {
			return t.fill(ctx, rows{count: 9 * failures, subscriber: "charge", failed: "true", errorText: fourCauses})
		},
		func() error { return measureCauses(ctx, d, "four causes", 10*failures) },
		func() error {
			return t.exec(ctx, "UPDATE "+prefix+"received SET last_error = "+distinctCauses+" WHERE status = 3")
		},
		func() error { return measureCauses(ctx, d, "distinct causes", 10*failures) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func get(ctx context.Context, d http.Handler, page string) (string, error) {
	w := httptest.NewRecorder()
	d.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+page, nil))
	if w.Code != http.StatusOK {
		return "", fmt.Errorf("/%s: status %d: %s", page, w.Code, w.Body)
	}
	return w.Body.String(), nil
}

// follow reads a page, and then the links with an attribute, as app.js does. It returns the times of the first and the last reply.
func follow(ctx context.Context, d http.Handler, page, attribute string, read func(text string)) (first, last time.Duration, err error) {
	link := regexp.MustCompile(attribute + ` href="([^"]+)"`)
	for start := time.Now(); ; {
		text, err := get(ctx, d, page)
		last = time.Since(start)
		first = cmp.Or(first, last)
		read(text)
		next := link.FindStringSubmatch(text)
		if next == nil {
			return first, last, err
		}
		page = html.UnescapeString(next[1]) + "&follow=start"
	}
}

func measurePages(ctx context.Context, d http.Handler, finished int) error {
	failures := finished / failedEvery
	order := strconv.Itoa(finished + backlog - 24_000)
	fmt.Printf("%9s %9s  page\n", "first", "complete")
	for _, p := range []struct{ page, want string }{
		{"", "Needs attention"},
		{"?exact=1", fmt.Sprintf("failed messages: %d.", failures)}, // waits for the count that the first request has begun
		{"subscriptions", fmt.Sprintf(">%d<", backlog)},
		{"confirm?action=retry", fmt.Sprintf(`name="most" value="%d"`, failures)},
		{"search?q=parcel" + order, "parcel" + order + " x"},
		{"messages?key=customer-" + order, "parcel" + order + " x"},
		{"messages", "order.placed"},
		{"messages?state=failed", "fk_OrderItems"},
		{"map", "order.placed"},
		{"instances", "No instances"},
	} {
		var found bool
		first, last, err := follow(ctx, d, p.page, "data-continue", func(text string) { found = strings.Contains(text, p.want) })
		if err != nil || !found {
			return cmp.Or(err, fmt.Errorf("/%s lacks %q", p.page, p.want))
		}
		fmt.Printf("%6d ms %6d ms  /%s\n", first.Milliseconds(), last.Milliseconds(), p.page)
	}
	return nil
}

func measureCauses(ctx context.Context, d http.Handler, kind string, failures int) error {
	counts := regexp.MustCompile(`data-count="(\d+)"`)
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	var sum int
	var peak uint64
	runtime.GC()
	first, last, err := follow(ctx, d, "failures", `rel="next"`, func(text string) {
		for _, m := range counts.FindAllStringSubmatch(text, -1) {
			n, _ := strconv.Atoi(m[1])
			sum += n
		}
		metrics.Read(heap)
		peak = max(peak, heap[0].Value.Uint64())
	})
	if err != nil || sum != failures {
		return cmp.Or(err, fmt.Errorf("the causes have %d of %d failures", sum, failures))
	}
	fmt.Printf("%6d ms %6d ms  /failures: %d of %s, with a live heap of up to %d MiB\n", first.Milliseconds(), last.Milliseconds(), failures, kind, peak>>20)
	return nil
}
