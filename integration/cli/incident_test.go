package cli

import (
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
)

// Of 12,000 failed rows, one for each second, the oldest 5,000 have their own cause.
const manyFailures = `INSERT INTO cap_received (id, version, name, group_name, subscriber, message_id, status, last_error, added_at, updated_at, expires_at, headers, body)
  SELECT gen_random_uuid(), 'v1', 'topic', 'shop', 'charge', convert_to('m' || i, 'UTF8'), 3, CASE WHEN i <= 5000 THEN 'card ' || i || ' declined' ELSE 'timeout' END,
    now() - (12000 - i) * interval '1 second', now(), now() + interval '1 day', '{}', convert_to('order-' || i, 'UTF8')
  FROM generate_series(1, 12000) AS i`

func shellWithManyFailures(t *testing.T) shell {
	t.Helper()
	s := service{t: t, dsn: harness.NewDSN(t, "postgres")}
	s.store = harness.OpenAnyStore(t, "postgres", s.dsn, 4)
	s.run(0, "migrate up")
	harness.Must(t, s.sql().WithContext(t.Context()).Exec(manyFailures).Error)
	return s.shell
}

func TestFailuresAreReadToTheEnd(t *testing.T) {
	t.Parallel()
	s := shellWithManyFailures(t)
	s.run(0, "stats").has("shop 0 0 0 12000 -")
	s.run(0, "failures").has("7000 received", "5000 received")
	for flag, value := range map[string]string{"--error": "declined", "--cause": "card * declined"} {
		out := s.run(0, "failures --json", flag, value)
		found := decode[operator.Failures](out)
		if found.Partial || found.Total() != 5000 || time.Since(found.Groups[0].Oldest) < 11_990*time.Second || out.stderr != "" {
			t.Errorf("%s prints %s%s", flag, out.stdout, out.stderr)
		}
	}
}

func TestAnUnfinishedSearchSaysSoAndATimeRangeReachesFurther(t *testing.T) {
	t.Parallel()
	s := shellWithManyFailures(t)
	out := s.run(0, "search order-1234 --scan-time 1ns")
	out.has("No match so far", "Searched back to", "--after")
	if out.contains("No message matches") {
		t.Errorf("an unfinished search prints %s", out.stderr)
	}
	s.run(0, "search order-1234 --scan-time 1h --until 2h").has("m1234 received")
	s.run(0, "search order-1234 --scan-time 1h --since 1h").has("No message matches")
}
