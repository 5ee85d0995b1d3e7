package telemetry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

const (
	alertsFile    = "../../cap/capotel/alerts.yml"
	dashboardFile = "../../cap/capotel/grafana.json"
	alertTests    = "testdata/alerts_test.yml"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Clean(path))
	must(t, err)
	return string(text)
}

func promtool(t *testing.T, input string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "promtool"), args...) //nolint:gosec // a test tool
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", args, err, out)
	}
}

func TestAlertRules(t *testing.T) {
	t.Parallel()
	promtool(t, "", "test", "rules", alertTests)
	for _, alert := range regexp.MustCompile(`Gocap\w+`).FindAllString(read(t, alertsFile), -1) {
		for _, file := range []string{alertTests, "../../docs/operating.md"} {
			if !strings.Contains(read(t, file), alert) {
				t.Errorf("%s is missing from %s", alert, file)
			}
		}
	}
}

// startPrometheus runs a server that scrapes target and evaluates the alert rules. It
// returns the server's URL.
func startPrometheus(t *testing.T, target string) string {
	t.Helper()
	rules, err := filepath.Abs(alertsFile)
	must(t, err)
	dir, address := t.TempDir(), fmt.Sprint("127.0.0.1:", testenv.FreePort(t))
	config := filepath.Join(dir, "prometheus.yml")
	must(t, os.WriteFile(config, fmt.Appendf(nil, `
global: {scrape_interval: 1s, evaluation_interval: 500ms}
rule_files: [%q]
scrape_configs: [{job_name: shop, static_configs: [{targets: [%q]}]}]
`, rules, target), 0o600))
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "prometheus"), //nolint:gosec // a test tool
		"--config.file="+config, "--storage.tsdb.path="+dir, "--web.listen-address="+address, "--log.level=error",
		"--scrape.discovery-reload-interval=100ms")
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // reports that the test's context killed it
	return "http://" + address
}

// hasData returns an error unless the query yields numbers with the given labels.
func hasData(server, query string, labels []string) error {
	resp, err := http.PostForm(server+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return err
	}
	var reply struct {
		Error string
		Data  struct {
			Result []struct {
				Metric map[string]string
				Value  [2]json.Number // NaN fails to decode
			}
		}
	}
	if err := errors.Join(json.NewDecoder(resp.Body).Decode(&reply), resp.Body.Close()); err != nil {
		return fmt.Errorf("%s: %w", query, err)
	}
	for _, sample := range reply.Data.Result {
		if !slices.ContainsFunc(labels, func(label string) bool { return sample.Metric[label] == "" }) {
			return nil
		}
	}
	return fmt.Errorf("%s: no series with the labels %v: %+v", query, labels, reply)
}

// dashboardQueries returns each query of the Grafana dashboard with the labels that it
// displays.
func dashboardQueries(t *testing.T) map[string][]string {
	t.Helper()
	var dashboard struct {
		Templating struct{ List []struct{ Query string } }
		Panels     []struct {
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	text := strings.NewReplacer("$job", "shop", "$group", ".*", "$__rate_interval", "1m").Replace(read(t, dashboardFile))
	must(t, json.Unmarshal([]byte(text), &dashboard))
	queries := map[string][]string{}
	for _, variable := range dashboard.Templating.List {
		if m := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(variable.Query); m != nil {
			queries[m[1]] = m[2:]
		}
	}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			var labels []string
			for _, m := range regexp.MustCompile(`{{(\w+)}}`).FindAllStringSubmatch(target.LegendFormat, -1) {
				labels = append(labels, m[1])
			}
			queries[target.Expr] = labels
		}
	}
	if len(queries) < 20 {
		t.Fatalf("found only %d queries in the dashboard", len(queries))
	}
	return queries
}

func TestDashboardAndAlertsOnPrometheus(t *testing.T) {
	t.Parallel()
	s := start(t, options(subscribe.To("order", succeed, subscribe.CircuitBreaker(subscribe.BreakerConfig{})), checkout().Coordinator(),
		subscribe.To("failing", func(context.Context, int) error { return errors.New("declined") }, subscribe.FailedRetryCount(2)),
	), capotel.Config{})
	traffic := func() {
		must(t, s.Publish(t.Context(), cap.NoTx, "order", 1, cap.WithDueAt(time.Now().Add(-time.Hour)), cap.WithLifetime(time.Minute)))
		for _, topic := range []string{"order", "failing", "unroutable"} {
			must(t, s.Publish(t.Context(), cap.NoTx, topic, 1))
		}
	}
	traffic()
	captest.Drain(t, s.Bus)
	promtool(t, s.scrape(), "check", "metrics")
	target := httptest.NewServer(s.metrics)
	defer target.Close()
	server := startPrometheus(t, target.Listener.Addr().String())

	queries := dashboardQueries(t)
	// The rules' unit tests use invented series, so check their selectors on real ones.
	rules := regexp.MustCompile(`(by|on|ignoring) \(.*?\)|{{.*?}}`).ReplaceAllString(read(t, alertsFile), "")
	for _, selector := range regexp.MustCompile(`(gocap|messaging)_\w+({.*?})?`).FindAllString(rules, -1) {
		queries[selector] = []string{"job", "instance"}
	}
	for _, alert := range []string{"GocapFailedMessages", "GocapNewFailures"} {
		queries[fmt.Sprintf(`ALERTS{alertname=%q, alertstate="firing"}`, alert)] = []string{"gocap_box", "messaging_consumer_group_name"}
	}
	for query, labels := range queries {
		var err error
		if !testwait.NewBudget(testwait.Timeout).Poll(func() bool {
			traffic()
			err = hasData(server, query, labels)
			return err == nil
		}) {
			t.Fatal(err)
		}
	}
}
