package pgpool

import (
	"context"
	"crypto/tls"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/address"
)

// Config is a parsed DSN.
type Config struct {
	*pgx.ConnConfig

	// BeforeConnect, if set, may change the settings of each new connection.
	BeforeConnect func(context.Context, *pgx.ConnConfig) error

	dsn       string
	ambiguous bool   // see address.URL
	zone      string // from the DSN only: gorm ignores PGTZ
}

var errDSN = errors.New("is not an address such as postgres://user:password@host:5432/database?sslmode=require, " +
	"or pairs such as host=… password='…', with a valid value for each setting")

var zoneSetting = regexp.MustCompile(`(?:^|[\s?&])(TimeZone|timezone)=`)

// Parse reads a DSN. Its error continues the word "DSN", and quotes no part of it.
func Parse(dsn string) (Config, error) {
	dsn, ambiguous, err := address.Postgres(dsn)
	if err != nil {
		return Config{}, fmt.Errorf("%w: %w", errDSN, err)
	}
	conn, err := pgx.ParseConfig(dsn)
	if err != nil {
		return Config{}, errDSN
	}
	if misplacedPassword(conn) {
		return Config{}, fmt.Errorf("%w: the host, user or database contains credentials; check for an empty value or a wrong separator", errDSN)
	}
	c := Config{ConnConfig: conn, dsn: dsn, ambiguous: ambiguous}
	if m := zoneSetting.FindStringSubmatch(dsn); m != nil {
		c.zone = conn.RuntimeParams[m[1]]
	}
	return c, nil
}

// Reload gives the settings of a new connection the current contents of the password file and the
// root certificates, which pgx reads only when it parses a DSN. It changes nothing while a
// certificate cannot be read, or if the environment now leads to another server or account.
func (c Config) Reload(conn *pgx.ConnConfig) {
	if c.ConnConfig == nil {
		return
	}
	*conn = *conn.Copy() // the driver's copy shares its TLS settings with other connections
	now, err := pgx.ParseConfig(c.dsn)
	if err != nil || now.Host != conn.Host || now.Port != conn.Port || now.User != conn.User || now.Database != conn.Database {
		return
	}
	// The application may have cleared its environment since, or removed the password file.
	if now.Password != "" {
		conn.Password = now.Password
	}
	if len(now.Fallbacks) == len(conn.Fallbacks) { // the default sslmode adds one without TLS
		reloadRoots(conn.TLSConfig, now.TLSConfig)
		for i, f := range conn.Fallbacks {
			reloadRoots(f.TLSConfig, now.Fallbacks[i].TLSConfig)
		}
	}
}

// reloadRoots changes conn in place, because pgx discards the client certificate of a replaced
// tls.Config. It reloads that certificate itself.
func reloadRoots(conn, now *tls.Config) {
	if conn != nil && now != nil && now.RootCAs != nil && now.InsecureSkipVerify == conn.InsecureSkipVerify {
		conn.RootCAs = now.RootCAs
		conn.VerifyPeerCertificate = now.VerifyPeerCertificate // verify-ca has the roots in that function

		conn.SessionTicketsDisabled = true // a resumed session would skip it
	}
}

// misplacedPassword reports credentials in a setting that connection errors show.
func misplacedPassword(conn *pgx.ConnConfig) bool {
	hosts := []string{conn.Host}
	for _, f := range conn.Fallbacks {
		hosts = append(hosts, f.Host)
	}
	return address.HasPassword(conn.User+" "+conn.Database) || slices.ContainsFunc(hosts, func(host string) bool {
		return address.HasPassword(host) || strings.Index(host, "@") > 0 && host[0] != '/'
	})
}

// Connector returns the connector for a parsed DSN. Like gorm's driver, it reads timestamp columns in the DSN's time zone.
func (c Config) Connector(trace func(next pgx.QueryTracer) pgx.QueryTracer) *Connector {
	connector := New(c.ConnConfig, trace)
	connector.parsed = c
	if c.ambiguous {
		connector.Connector = concealing{connector.Connector}
	}
	if c.zone != "" {
		var err error
		if connector.zone, err = time.LoadLocation(c.zone); err != nil {
			slog.Warn("the TimeZone of the PostgreSQL DSN is unknown to Go, so timestamp columns are read as UTC; " +
				"use a name such as Asia/Shanghai, and import time/tzdata if the system has no zone database")
		}
	}
	return connector
}

type concealing struct{ driver.Connector }

func (c concealing) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, address.Conceal(err)
	}
	return conn, nil
}
