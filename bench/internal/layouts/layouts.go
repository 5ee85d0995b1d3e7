// Package layouts times one shared topic against separate ones, with five groups that each take one of five topics.
// A run lasts from the start of a publisher with a full outbox until the groups have handled every message. The
// layouts alternate, so that each ratio compares two runs that are seconds apart.
//
//	./with-servers.sh go -C bench run . layouts -runs 5
package layouts

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/bench/internal/cli"
)

// Run runs the subcommand.
func Run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("layouts", flag.ExitOnError)
	runs := flags.Int("runs", 5, "runs of each layout")
	messages := flags.Int("messages", 20_000, "messages of a run, divided among the topics")
	only := flags.String("brokers", "kafka,redis", "the brokers to measure")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	names := strings.Split(*only, ",")
	chosen := slices.DeleteFunc(brokers(), func(b broker) bool { return !slices.Contains(names, b.name) })
	if *runs < 1 || *messages < 1 || len(chosen) != len(names) {
		return errors.New("-runs and -messages must be positive, and -brokers can have kafka and redis")
	}
	fmt.Println("broker  inbox     separate/s  shared/s  shared:separate (range)")
	for _, b := range chosen {
		for _, inbox := range []string{inPostgres, inMemory} {
			if err := compare(ctx, workload{broker: b, inbox: inbox, messages: *messages}, *runs); err != nil {
				return fmt.Errorf("%s with the inbox in %s: %w", b.name, inbox, err)
			}
		}
	}
	return nil
}

// compare prints the median rate of each layout, and the median and range of the ratios of neighbouring runs.
func compare(ctx context.Context, w workload, runs int) error {
	const separate, shared = "", "all"
	rates := cli.Rates{}
	var ratios []float64
	order := []string{separate, shared}
	for run := range runs {
		for _, layout := range order {
			rate, err := w.measure(ctx, layout)
			if err != nil {
				return err
			}
			rates[layout] = append(rates[layout], rate)
		}
		ratios = append(ratios, rates[shared][run]/rates[separate][run])
		slices.Reverse(order)
	}
	fmt.Printf("%-7s %-9s %10.0f %9.0f  %.2f (%.2f to %.2f)\n", w.broker.name, w.inbox,
		median(rates[separate]), median(rates[shared]), median(ratios), slices.Min(ratios), slices.Max(ratios))
	return nil
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
