// Package cli holds the argument parsing that the subcommands share.
package cli

import (
	"cmp"
	"flag"
	"fmt"
	"os"
)

// Postgres is the default address of PostgreSQL. with-servers.sh sets the variables that
// this and the next functions read.
func Postgres() string {
	return cmp.Or(os.Getenv("GOCAP_POSTGRES_DSN"), "postgres://postgres@127.0.0.1:5432/postgres?sslmode=disable")
}

// MySQL is the default address of MariaDB or MySQL, without a database.
func MySQL() string { return cmp.Or(os.Getenv("GOCAP_MYSQL_DSN"), "root@tcp(127.0.0.1:3306)/") }

// MongoDB is the default address of a MongoDB replica set.
func MongoDB() string {
	return cmp.Or(os.Getenv("GOCAP_MONGODB_URL"), "mongodb://127.0.0.1:27017/?directConnection=true")
}

// RabbitMQ is the default address of RabbitMQ.
func RabbitMQ() string {
	return cmp.Or(os.Getenv("GOCAP_RABBITMQ_URL"), "amqp://guest:guest@127.0.0.1:5672/")
}

// Redis is the address of Redis.
func Redis() string { return cmp.Or(os.Getenv("GOCAP_REDIS_URL"), "redis://127.0.0.1:6379/0") }

// Kafka returns the addresses of the brokers, separated by commas.
func Kafka() string { return cmp.Or(os.Getenv("GOCAP_KAFKA_BROKERS"), "127.0.0.1:9092") }

// Parse parses flags and rejects other arguments.
func Parse(flags *flag.FlagSet, args []string) error {
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; -h lists the flags", flags.Arg(0))
	}
	return nil
}

// Rates has the rate of each run, by variant.
type Rates map[string][]float64
