package drain

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage/postgres"
)

// In the baseline's search_path, a function of its own hides PostgreSQL's. Its polls then conclude that they need
// not wait for the standby, while its other commits still do.
const (
	baselineSchema = `CREATE SCHEMA baseline; CREATE FUNCTION baseline.pg_is_in_recovery() RETURNS boolean LANGUAGE sql AS 'SELECT true'`
	baselinePath   = "&search_path=baseline,pg_catalog"
	targetLoss     = 5 // percent
)

// RunStandby drains backlogs on a primary with a synchronous standby, with and without the polls' wait for that standby.
//
//	./with-servers.sh go -C bench run . standby
func RunStandby(ctx context.Context, args []string) (err error) {
	flags := flag.NewFlagSet("standby", flag.ExitOnError)
	rows := flags.Int("rows", 12_000, "size of each backlog of the outbox")
	received := flags.Int("received", 700, "size of each backlog of the inbox")
	runs := flags.Int("runs", 31, "pairs of drains")
	broker := flags.String("rabbitmq", cli.RabbitMQ(), "URL of RabbitMQ; if empty, a transport takes everything at once")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	if *rows < 1 || *received < 1 || *runs < 1 {
		return errors.New("-rows, -received and -runs must be positive")
	}
	dir, err := os.MkdirTemp("", "gocap-standby-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // the servers may run as another user
		return err
	}
	dsn, remove, err := testenv.RunReplicatedPostgres(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	store, err := postgres.Open(dsn, postgres.Config{})
	if err != nil {
		return err
	}
	if err := errors.Join(store.DB().WithContext(ctx).Exec(baselineSchema).Error, store.Close()); err != nil {
		return err
	}
	outbox := func(ctx context.Context, dsn string) (float64, error) {
		return drainer{pg: dsn, broker: *broker, bytes: 256}.one(ctx, *rows)
	}
	for _, w := range []workload{
		{"outbox", outbox},
		{"inbox without order", inboxBacklog{messages: *received}.drain},
		{"inbox with 100 keys", inboxBacklog{messages: *received, keys: 100}.drain},
		{"inbox with one key", inboxBacklog{messages: *received, keys: 1}.drain},
	} {
		if err := w.compareWaits(ctx, dsn, *runs); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return nil
}

// workload is a backlog. drain makes and empties it, and returns messages a second.
type workload struct {
	name  string
	drain func(ctx context.Context, dsn string) (float64, error)
}

// compareWaits takes the baseline and the bus as it is, and alternates which of them runs first.
func (w workload) compareWaits(ctx context.Context, dsn string, runs int) (err error) {
	variants := [2]string{dsn + baselinePath, dsn}
	var losses []float64
	for run := range runs {
		var rates [2]float64
		for _, i := range []int{run % 2, 1 - run%2} {
			if rates[i], err = w.drain(ctx, variants[i]); err != nil {
				return err
			}
		}
		losses = append(losses, 100*(1-rates[1]/rates[0]))
		fmt.Printf("without the wait %8.0f messages/s, with it %8.0f: loss %5.1f %%\n", rates[0], rates[1], losses[run])
	}
	slices.Sort(losses)
	fmt.Printf("%s: median loss %.1f %% (target: under %d %%)\n", w.name, losses[len(losses)/2], targetLoss)
	return nil
}
