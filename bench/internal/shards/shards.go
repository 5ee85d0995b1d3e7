// Package shards compares capshard with a plain bus, on PostgreSQL and RabbitMQ.
package shards

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
)

const (
	shardCount = 4
	workers    = 8
)

type benchmark struct {
	dsn, broker      string
	messages, rounds int
}

// Run runs the subcommand.
func Run(ctx context.Context, args []string) error {
	b, flags := &benchmark{}, flag.NewFlagSet("shards", flag.ExitOnError)
	flags.StringVar(&b.dsn, "postgres", cli.Postgres(), "URL of PostgreSQL")
	flags.StringVar(&b.broker, "rabbitmq", cli.RabbitMQ(), "URL of RabbitMQ")
	flags.IntVar(&b.messages, "messages", 10_000, "messages per run; behind links, an eighth of that for each database")
	flags.IntVar(&b.rounds, "rounds", 3, "pairs of runs")
	outage := flags.Bool("outage", true, "also measure memory while a shard is down")
	rate := flags.Int("link", 150_000, "bytes per second to each database")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	if b.messages < 8 || b.rounds < 1 || *rate < 1 {
		return errors.New("-messages must be at least 8, and -rounds and -link positive")
	}
	if err := b.compare(ctx, "limited links (target 3)", *rate, [2]int{b.messages / 8, shardCount * b.messages / 8}); err != nil {
		return err
	}
	if err := b.compare(ctx, "no limits (target 0.8)", 0, [2]int{b.messages, b.messages}); err != nil || !*outage {
		return err
	}
	return b.with(ctx, true, 1<<30, func(s *service) error { return s.outage(ctx) })
}

// compare alternates the order of the runs, and prints the round with the median ratio.
func (b *benchmark) compare(ctx context.Context, title string, rate int, messages [2]int) error {
	rates, ratios := make([][2]float64, b.rounds), make([]float64, b.rounds)
	for round := range rates {
		for _, variant := range []int{round % 2, 1 - round%2} {
			err := b.with(ctx, variant == 1, rate, func(s *service) error {
				_, err := s.throughput(ctx, messages[variant]/5) // opens connections and prepares statements
				if err == nil {
					rates[round][variant], err = s.throughput(ctx, messages[variant])
				}
				return err
			})
			if err != nil {
				return err
			}
		}
		ratios[round] = rates[round][1] / rates[round][0]
	}
	sorted := slices.Sorted(slices.Values(ratios))
	median := slices.Index(ratios, sorted[b.rounds/2])
	fmt.Printf("%s: one database %.0f/s, four shards %.0f/s, ratio %.2f of %.2f\n", title, rates[median][0], rates[median][1], ratios[median], sorted)
	return nil
}

func (s *service) throughput(ctx context.Context, n int) (float64, error) {
	s.handled.Store(0)
	begun := time.Now()
	if err := s.send(ctx, n, 200, shardCount); err != nil {
		return 0, err
	}
	err := s.awaitHandled(ctx, n)
	return float64(n) / time.Since(begun).Seconds(), err
}

// outage prints the heap while the backlog of a shard that is down grows, and the time of its recovery.
func (s *service) outage(ctx context.Context) error {
	s.links[0].down.Store(true)
	defer s.links[0].down.Store(false)
	sent := 0
	for range 4 {
		if err := s.send(ctx, s.messages/2, 4096, 1); err != nil {
			return err
		}
		sent += s.messages / 2
		for kept := int64(0); kept < int64(sent); time.Sleep(100 * time.Millisecond) {
			if err := s.home.DB().WithContext(ctx).Table("cap_received").Count(&kept).Error; err != nil {
				return err
			}
		}
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		fmt.Printf("a shard is down: %d messages of 4 KiB wait, heap %d MiB, %d goroutines\n", sent, stats.HeapAlloc>>20, runtime.NumGoroutine())
	}
	s.links[0].down.Store(false)
	begun := time.Now()
	if err := s.awaitHandled(ctx, sent); err != nil {
		return err
	}
	fmt.Printf("the shard is back: all were handled after %.1f s\n", time.Since(begun).Seconds())
	return nil
}

func (s *service) awaitHandled(ctx context.Context, n int) error {
	for s.handled.Load() < int64(n) && ctx.Err() == nil {
		time.Sleep(5 * time.Millisecond)
	}
	return ctx.Err()
}
