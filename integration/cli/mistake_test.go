package cli

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// The steps are those of the runbook's section "Stopping messages that were sent by mistake".
func TestJobsInTheBrokerAreGivenUpWithoutRunning(t *testing.T) {
	t.Parallel()
	var ran harness.Journal
	rabbit := harness.NewRabbit(t)
	api := startOnRabbit(t, rabbit)
	startWorker := func() *cap.Bus {
		return harness.StartBus(t, api.store, nil, rabbit.Clone(t).Options, harness.WithSubscriptions(harness.Subscribe("export", ran.Handle)))
	}
	worker := startWorker()
	api.publish("export", "first")
	api.waitExactly(&ran, "first")
	harness.Stop(t, worker)
	api.publish("export", "older")
	api.waitIdle()
	time.Sleep(2 * time.Millisecond) // the database's clock must tell the older job from the others
	since := time.Now().Format(time.RFC3339Nano)
	time.Sleep(2 * time.Millisecond)
	for range 600 {
		api.publish("export", "mistake")
	}
	api.waitIdle()
	api.run(0, "give-up --group g --state scheduled --yes").has("Gave up 0", "Messages that are still in the broker are not included")
	api.run(0, "doctor").has("info messages group g has had no instance since 2", "wait in the broker")

	api.run(0, "pause g --subscriber export --force --reason mistake")
	startWorker()
	api.waitForUnfinished(601)
	var ids []string
	for line := range strings.Lines(api.run(0, "export --box published --topic export --since "+since).stdout) {
		ids = append(ids, decode[operator.Message](output{t: t, stdout: line}).MessageID)
	}
	api.run(0, "give-up --group g --subscriber export --yes", ids...).has("Gave up 600")
	api.run(0, "resume g --subscriber export")
	api.waitExactly(&ran, "first", "older")
}

var hintedCommand = regexp.MustCompile(`: gocap ([^\n]*?)(\. |\n)`)

// hints returns the arguments of the commands that an output suggests. Their quoted words have no spaces.
func (o output) hints() (commands []string) {
	for _, match := range hintedCommand.FindAllStringSubmatch(o.stdout+o.stderr, -1) {
		commands = append(commands, strings.ReplaceAll(match[1], "'", ""))
	}
	return commands
}

func TestDoctorSuggestsNoRetryThatIsRefused(t *testing.T) {
	t.Parallel()
	reject := func(context.Context, string) error { return subscribe.Reject(errors.New("declined")) }
	s := startService(t, "sqlite", newQueue(), harness.Subscribe("placed", reject))
	opts := s.bus.Options()
	opts.Registry = &subscribe.Registry{}
	opts.Subscriptions = append(slices.Clip(opts.Subscriptions), harness.Subscribe("retired", reject))
	worker, err := cap.New(opts)
	harness.Must(t, err)
	harness.Start(t, worker)
	s.publish("retired", "fails")
	s.waitFor("failures", "declined")
	harness.Stop(t, worker)
	s.publish("retired", "waits")
	s.publish("retired", "waits")
	s.waitForUnfinished(2)
	s.run(0, "unsubscribe g retired --yes")

	o := s.run(cli.ExitProblems, "doctor")
	if o.has("Their subscription was removed"); o.contains("gocap retry") {
		t.Errorf("doctor advises a retry: %s", o.stdout)
	}
	s.run(0, o.hints()[1]+" --yes").has("Deleted 1")
	s.run(0, "doctor")

	s.publish("placed", "fails")
	s.waitFor("failures", "declined")
	if table := s.run(0, "failures").stdout; strings.Index(table, "declined") > strings.Index(table, "retired (removed)") {
		t.Errorf("the real failure is not the first: %s", table)
	}
	s.run(0, s.run(cli.ExitProblems, "doctor").hints()[1]+" --yes").has("Retried 1")
}

func TestHintsRepeatTheFlagsThatSelectTheTables(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	s := shell{t: t}
	where := "--db " + dsn + " --schema depot --table-prefix d_ "
	missing := s.run(cli.ExitProblems, where+"doctor").hints()
	s.run(0, missing[len(missing)-1])
	s.run(0, where+"pause g --force").has("--schema depot --table-prefix d_ instances")
	for _, hint := range s.run(0, where+"doctor").hints() {
		s.run(0, hint).has("Resumed group g")
	}
	s.run(cli.ExitNotFound, where+"resume g").has("--schema depot --table-prefix d_ stats")
	s.run(cli.ExitFailure, "--db "+dsn+" stats").has("the tables cannot be read") // no hint has created others

	o := s.run(cli.ExitNotFound, "--db "+dsn+"&password=s3cret --schema depot --table-prefix d_ resume g")
	if o.has("--db", "--schema depot"); o.contains("s3cret") {
		t.Errorf("the hint has the password: %s", o.stderr)
	}
}
