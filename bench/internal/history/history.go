// Package history measures what retained history costs: how long the store's
// looks take with many final rows in the tables, against few. It makes two sets
// of tables, looks into both in turns, prints medians and their ratio, and drops
// the tables.
//
//	./with-servers.sh go -C bench run . history -rows 10000000
//	go -C bench run . history -mysql 'root@tcp(127.0.0.1:3306)/bench' -rows 10000000
package history

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/storage/gormstore"
)

// options are the flags.
type options struct {
	postgres, mysql string
	rows, few, runs int
	analyze, keep   bool
}

// Run runs the subcommand.
func Run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("history", flag.ExitOnError)
	var o options
	flags.StringVar(&o.postgres, "postgres", "", "DSN of PostgreSQL; without this and -mysql, GOCAP_POSTGRES_DSN")
	flags.StringVar(&o.mysql, "mysql", "", "DSN of MySQL or MariaDB")
	flags.IntVar(&o.rows, "rows", 10_000_000, "retained rows of each of the large tables")
	flags.IntVar(&o.few, "few", 10_000, "retained rows of each of the small tables")
	flags.IntVar(&o.runs, "runs", 1000, "looks of each kind")
	flags.BoolVar(&o.analyze, "analyze", false, "analyze the tables before looking")
	flags.BoolVar(&o.keep, "keep", false, "do not drop the tables")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	if o.postgres == "" && o.mysql == "" {
		o.postgres = cli.Postgres()
	}
	return run(ctx, o)
}

func run(ctx context.Context, o options) (err error) {
	e, err := engineOf(o)
	if err != nil {
		return err
	}
	version, err := e.version(ctx)
	if err != nil {
		return err
	}
	fmt.Println(version)
	small, err := newSet(ctx, e, "duelook_few_", o.few, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, small.close(o.keep)) }()
	large, err := newSet(ctx, e, "duelook_many_", o.rows, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, large.close(o.keep)) }()
	if err := large.store.DB().WithContext(ctx).Exec(e.calm()).Error; err != nil {
		fmt.Println("no checkpoint before the looks:", err)
	}
	return compare(ctx, small, large, o)
}

// newSet makes tables with so many retained rows each.
func newSet(ctx context.Context, e engine, prefix string, rows int, o options) (*set, error) {
	store, err := e.open(gormstore.Config{TablePrefix: prefix})
	if err != nil {
		return nil, err
	}
	s := &set{store: store, rows: rows}
	if err := store.Migrate(ctx); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	start := time.Now()
	for _, fill := range e.fills(prefix) {
		for from := 0; from < rows; from += chunk {
			q := fmt.Sprintf(fill, from+1, min(from+chunk, rows))
			if err := store.DB().WithContext(ctx).Exec(q).Error; err != nil {
				return nil, errors.Join(err, s.close(o.keep))
			}
		}
	}
	for _, q := range e.analyze(prefix) {
		if !o.analyze {
			break
		}
		if err := store.DB().WithContext(ctx).Exec(q).Error; err != nil {
			return nil, errors.Join(err, s.close(o.keep))
		}
	}
	fmt.Printf("%d rows in each table of %s: filled in %.0f s\n", rows, prefix, time.Since(start).Seconds())
	if err := s.join(ctx); err != nil {
		return nil, errors.Join(err, s.close(o.keep))
	}
	return s, nil
}
