// Command bench runs gocap's benchmarks. See bench/README.md.
//
//	./with-servers.sh go -C bench run . <subcommand> [flags]
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/capbus/gocap/bench/internal/compare"
	"github.com/capbus/gocap/bench/internal/delay"
	"github.com/capbus/gocap/bench/internal/drain"
	"github.com/capbus/gocap/bench/internal/fair"
	"github.com/capbus/gocap/bench/internal/history"
	"github.com/capbus/gocap/bench/internal/incident"
	"github.com/capbus/gocap/bench/internal/pages"
	"github.com/capbus/gocap/bench/internal/repositories"
	"github.com/capbus/gocap/bench/internal/sagas"
	"github.com/capbus/gocap/bench/internal/shards"
)

// subcommand is a benchmark. Each has its package under internal.
type subcommand struct {
	name, summary string
	run           func(ctx context.Context, args []string) error
}

func subcommands() []subcommand {
	return []subcommand{
		{"brokers", "Kafka, NATS and Redis against a hand-written baseline and Watermill", compare.RunBrokers},
		{"compare", "throughput and latency against a hand-written baseline, Watermill and River", compare.Run},
		{"dashboard", "page latency with ten million retained rows, and the cost for publishing", pages.Run},
		{"delay", "lateness of delayed messages", delay.Run},
		{"drain", "relay throughput by backlog size, SendWindow and BatchSize", drain.Run},
		{"fair", "effect of failing messages on the others", fair.Run},
		{"history", "effect of retained rows on polling", history.Run},
		{"incident", "the dashboard with many failures and a backlog, on PostgreSQL and MariaDB", incident.Run},
		{"otel", "throughput with and without OpenTelemetry", compare.RunOtel},
		{"pulsar", "Pulsar against a hand-written baseline", compare.RunPulsar},
		{"repositories", "the pool that follows the context against Handle, SQLHandle and the plain pool", repositories.Run},
		{"rocketmq", "RocketMQ against a hand-written baseline", compare.RunRocketMQ},
		{"saga", "a three-step saga against the same messages chained by hand", sagas.Run},
		{"services", "page latency of one dashboard for ten services of a million rows each", pages.RunServices},
		{"shards", "four shards against one database, and memory while a shard is down", shards.Run},
		{"standby", "what waiting for a synchronous standby before sending costs a backlog", drain.RunStandby},
	}
}

func main() { os.Exit(run(os.Args[1:])) }

func run(args []string) int {
	all := subcommands()
	i := slices.IndexFunc(all, func(c subcommand) bool { return len(args) > 0 && c.name == args[0] })
	if i < 0 {
		fmt.Fprint(os.Stderr, "usage: ./with-servers.sh go -C bench run . <subcommand> [flags]\n\n")
		for _, c := range all {
			fmt.Fprintf(os.Stderr, "  %-10s %s\n", c.name, c.summary)
		}
		return 2
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := all[i].run(ctx, args[1:]); err != nil {
		fmt.Fprintf(os.Stderr, "bench %s: %v\n", args[0], err)
		return 1
	}
	return 0
}
