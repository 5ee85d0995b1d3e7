//go:build !mainservers

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/nats-io/nats.go"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/twmb/franz-go/pkg/kgo"
)

// silenceClients keeps go-redis from logging every refused connection.
func silenceClients() { logging.Disable() }

// probeBackend is probe for the servers other than PostgreSQL and RabbitMQ.
func probeBackend(ctx context.Context, kind, address string) error {
	switch kind {
	case "MariaDB", "MySQL":
		return probeMySQL(ctx, address)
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
