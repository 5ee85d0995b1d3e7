package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"
)

const probeTimeout = 5 * time.Second

// probe logs in to a server of the named kind and checks what tests need of it.
func probe(ctx context.Context, kind, address string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	switch kind {
	case "PostgreSQL", "PgBouncer", "Pgpool-II":
		return probePostgres(ctx, address)
	case "MariaDB", "MySQL":
		return probeMySQL(ctx, address)
	case "RabbitMQ":
		conn, err := amqp.DialConfig(address, amqp.Config{Dial: amqp.DefaultDial(probeTimeout)})
		if err != nil {
			return err
		}
		return conn.CloseDeadline(time.Now().Add(probeTimeout))
	case "Redis":
		opts, err := redis.ParseURL(address)
		if err != nil {
			return err
		}
		client := redis.NewClient(opts)
		return errors.Join(client.Ping(ctx).Err(), client.Close())
	case "Kafka":
		client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(address, ",")...))
		if err != nil {
			return err
		}
		defer client.Close()
		return client.Ping(ctx)
	case "NATS":
		return probeNATS(ctx, address)
	case "MongoDB":
		return probeMongoDB(ctx, address)
	case "moto":
		return probeMoto(ctx, address)
	}
	return fmt.Errorf("unknown kind of server %q", kind)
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

func probeMySQL(ctx context.Context, dsn string) error {
	connector, err := mysql.MySQLDriver{}.OpenConnector(dsn)
	if err != nil {
		return err
	}
	db := sql.OpenDB(connector)
	var version string
	var privileges, major, minor int
	err = db.QueryRowContext(ctx, `SELECT VERSION(), COUNT(*) FROM information_schema.USER_PRIVILEGES WHERE PRIVILEGE_TYPE IN `+
		`('CREATE', 'DROP', 'CREATE USER') AND GRANTEE = CONCAT("'", REPLACE(CURRENT_USER(), "@", "'@'"), "'")`).Scan(&version, &privileges)
	if err == nil {
		_, err = fmt.Sscanf(version, "%d.%d", &major, &minor)
	}
	if err == nil && (privileges != 3 || major < 8 || strings.Contains(version, "MariaDB") && major == 10 && minor < 6) {
		err = errors.New("tests need MariaDB 10.6 or MySQL 8.0 or newer, and an account that may create databases and users")
	}
	return errors.Join(err, db.Close())
}

// probeMoto asks for a page that only moto has.
func probeMoto(ctx context.Context, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(address, "/")+"/moto-api/", http.NoBody)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("this is not moto: /moto-api/ answers %s", resp.Status)
	}
	return errors.Join(err, resp.Body.Close())
}

func probeNATS(ctx context.Context, address string) error {
	conn, err := nats.Connect(address, nats.Timeout(probeTimeout))
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := conn.JetStream()
	if err == nil {
		_, err = js.AccountInfo(nats.Context(ctx))
	}
	return err
}
