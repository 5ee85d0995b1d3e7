package main

import (
	"context"
	"errors"
	"net/url"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
)

const probeTimeout = 5 * time.Second

// probe logs in to a server of the named kind and checks what tests need of it.
func probe(ctx context.Context, kind, address string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	switch kind {
	case "PostgreSQL", "PgBouncer", "Pgpool-II":
		return probePostgres(ctx, address)
	case "RabbitMQ":
		conn, err := amqp.DialConfig(address, amqp.Config{Dial: amqp.DefaultDial(probeTimeout)})
		if err != nil {
			return err
		}
		return conn.CloseDeadline(time.Now().Add(probeTimeout))
	}
	return probeBackend(ctx, kind, address)
}

func probePostgres(ctx context.Context, dsn string) error {
	if u, err := url.Parse(dsn); err != nil || u.Host == "" || u.Query().Get("sslmode") != "disable" {
		return errors.New("the address must be a URL with sslmode=disable")
	}
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	var usable bool
	err = conn.QueryRow(ctx, "SELECT current_setting('server_version_num')::int >= 150000 AND (rolsuper OR rolcreatedb AND rolcreaterole) "+
		"FROM pg_roles WHERE rolname = current_user", pgx.QueryExecModeSimpleProtocol).Scan(&usable)
	if err == nil && !usable {
		err = errors.New("tests need PostgreSQL 15 or newer, and an account that may create databases and roles")
	}
	return errors.Join(err, conn.Close(ctx))
}
