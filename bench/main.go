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
	"github.com/capbus/gocap/bench/internal/drain"
	"github.com/capbus/gocap/bench/internal/layouts"
	"github.com/capbus/gocap/bench/internal/sagas"
	"github.com/capbus/gocap/bench/internal/workers"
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
		{"drain", "relay throughput by backlog size, SendWindow and BatchSize", drain.Run},
		{"figures", "all published figures, in one sitting", compare.RunFigures},
		{"layouts", "one shared topic against separate ones, on Kafka and Redis", layouts.Run},
		{"otel", "throughput with and without OpenTelemetry", compare.RunOtel},
		{"pulsar", "Pulsar against a hand-written baseline", compare.RunPulsar},
		{"saga", "a three-step saga against the same messages chained by hand", sagas.Run},
		{"workers", "a subscription whose workers an operator raises, against one that starts with them", workers.Run},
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
