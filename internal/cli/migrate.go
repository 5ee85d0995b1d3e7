package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/storage/gormstore"
)

func (a *app) migrateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "migrate", Short: "Show, apply or print schema migrations", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return errors.New("give a subcommand: status, up or sql") },
	}
	sagas := a.migrateTableCommand("sagas", "a saga coordinator or participant", backend.MigrateSagas, sqlStore.SagaSchema)
	schedules := a.migrateTableCommand("schedules", "timers and schedules", backend.MigrateSchedules, sqlStore.ScheduleSchema)
	cmd.AddCommand(&cobra.Command{
		Use: "status", Short: "List the migrations; exit with 3 if any is pending", Args: cobra.NoArgs,
		RunE: a.run(func(ctx context.Context, _ []string) error { return a.migrate(ctx, false) }),
	}, &cobra.Command{
		Use: "up", Short: "Create or upgrade the tables", Args: cobra.NoArgs,
		RunE: a.run(func(ctx context.Context, _ []string) error { return a.migrate(ctx, true) }),
	}, a.migrateSQLCommand(), sagas, schedules, a.migrateTenantsCommand())
	return cmd
}

// migrateTableCommand is for a table that exists only where it is used.
func (a *app) migrateTableCommand(name, purpose string, create func(backend, context.Context) error, schema func(sqlStore) (string, error)) *cobra.Command {
	cmd := &cobra.Command{Use: name, Short: "Create the table for " + purpose, Args: cobra.NoArgs}
	printSQL := cmd.Flags().Bool("sql", false, "print the SQL of the table of "+name+" instead")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) error {
		if !*printSQL {
			return create(db.store, ctx)
		}
		store, err := db.store.sql()
		if err != nil {
			return err
		}
		text, err := schema(store)
		_, _ = fmt.Fprint(a.out, text)
		return err
	})
	return cmd
}

type migration struct {
	Number int    `json:"number"`
	Name   string `json:"name"`
	Status string `json:"status,omitempty"`
	SQL    string `json:"sql,omitempty"`
}

func listedMigration(number int, name string, pending bool) migration {
	if pending {
		return migration{Number: number, Name: name, Status: "pending"}
	}
	return migration{Number: number, Name: name, Status: "applied"}
}

func (m migration) applied() bool { return m.Status == "applied" }

// migrate prints the status of each migration, after applying them if asked to.
func (a *app) migrate(ctx context.Context, apply bool) error {
	loc, err := a.oneLocation()
	if err != nil {
		return err
	}
	loc.create = apply
	db, err := a.connect(ctx, loc)
	if err != nil {
		return err
	}
	defer db.close()
	remedy := "run: gocap migrate up"
	if apply {
		if err := db.store.Migrate(ctx); err != nil {
			return err
		}
		// Migrate skips optional migrations that the user may not apply.
		remedy = "this user lacks the privileges; 'gocap migrate sql' prints the statements"
	}
	list, err := db.store.migrations(ctx)
	if err != nil {
		return err
	}
	t := table{{"NUMBER", "NAME", "STATUS"}}
	for _, m := range list {
		t.add(strconv.Itoa(m.Number), m.Name, m.Status)
	}
	if pending := slices.DeleteFunc(slices.Clone(list), migration.applied); len(pending) > 0 {
		err = exitf(ExitProblems, "%s; %s", plural(len(pending), "pending migration"), remedy)
	}
	return cmp.Or(a.print(list, t), err)
}

func (a *app) migrateSQLCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "sql", Short: "Print the SQL of the pending migrations", Args: cobra.NoArgs,
		Example: "  gocap migrate sql > upgrade.sql\n  gocap migrate sql --dialect postgres --schema cap",
	}
	dialect := cmd.Flags().String("dialect", "", "print all migrations for postgres, mysql or sqlite, without connecting")
	completeFlag(cmd, "dialect", choices("postgres", "mysql", "sqlite"))
	cmd.RunE = a.run(func(ctx context.Context, _ []string) error {
		steps, err := a.migrationsToPrint(ctx, *dialect)
		if err != nil {
			return err
		}
		if a.json {
			list := []migration{}
			for _, m := range steps {
				list = append(list, migration{Number: m.Number, Name: m.Name, SQL: m.Up})
			}
			return a.printJSON(list)
		}
		if len(steps) == 0 {
			a.notef("No migration is pending; --dialect prints all of them.")
		}
		for _, m := range steps {
			_, _ = fmt.Fprintf(a.out, "-- Migration %d: %s\n%s\n", m.Number, m.Name, m.Up)
		}
		return nil
	})
	return cmd
}

func (a *app) migrationsToPrint(ctx context.Context, dialect string) ([]gormstore.Migration, error) {
	loc, err := a.oneLocation()
	if err != nil {
		return nil, err
	}
	if dialect != "" {
		steps, err := gormstore.Migrations(dialect, gormstore.Config{Schema: loc.schema, TablePrefix: loc.prefix})
		if err != nil {
			return nil, exitf(ExitUsage, "%v", err)
		}
		return steps, nil
	}
	db, err := a.connect(ctx, loc)
	if err != nil {
		return nil, err
	}
	defer db.close()
	store, err := db.store.sql()
	if err != nil {
		return nil, err
	}
	return store.PendingMigrations(ctx)
}
