package brokers

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
)

func TestEachSettingIsLoggedOnceAndAnAcceptedOneIsNoWarning(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		open             func(*testing.T) adapter
		accepted, warned []string
	}{
		"nats": {accepted: []string{"has one replica"}, open: func(t *testing.T) adapter {
			t.Helper()
			cfg, _ := natsConfig(t)
			return nats.New(cfg)
		}},
		"nats with a stream for each group": {accepted: []string{"has one replica"}, open: func(t *testing.T) adapter {
			t.Helper()
			cfg, _ := natsConfig(t)
			cfg.DotNetCAP = true
			return nats.New(cfg)
		}},
		"kafka": {accepted: []string{"replication factor 1", "min.insync.replicas=1"}, warned: []string{"retention.ms"}, open: func(t *testing.T) adapter {
			t.Helper()
			return kafka.New(kafka.Config{Brokers: startKafka(t).ListenAddrs()[0], AllowLoss: true, Replicas: 1, Partitions: 1, RefreshInterval: refresh})
		}},
		"redis": {accepted: []string{"appendonly no", "appendfsync everysec"}, open: func(t *testing.T) adapter {
			t.Helper()
			return redis.New(redis.Config{URL: "redis://" + runRedis(t, "port", stockRedis), AllowLoss: true})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var subs []subscribe.Subscription
			for i := range 9 {
				subs = append(subs, subscribe.To(fmt.Sprint("topic", i, ".placed"), new(harness.Journal).Handle, subscribe.Group(fmt.Sprint("group", i))))
			}
			var log harness.LogBuffer
			bus := harness.StartBus(t, newStore(), closing(t, c.open(t)), harness.WithSubscriptions(subs...), harness.WithLog(&log, slog.LevelInfo))
			testwait.Eventually(t, "Health lists the settings", func() bool { return mentions(bus.Health(t.Context()).Settings, c.accepted[0]) })
			if name == "kafka" { // the number of topics in each sentence grows
				harness.PublishRange(t, bus, "another", 0, 1)
				wantNote(t, bus, "and 9 more")
			}
			for level, settings := range map[string][]string{"level=INFO": c.accepted, "level=WARN": c.warned} {
				for _, setting := range settings {
					if lines := linesWith(log.String(), setting); len(lines) != 1 || !strings.Contains(lines[0], level) {
						t.Errorf("%s is logged as %q", setting, lines)
					}
				}
			}
			if lines := linesWith(log.String(), "weakens a guarantee"); len(lines) != len(c.warned) {
				t.Errorf("the warnings are %q", lines)
			}
		})
	}
}

func linesWith(text, part string) (lines []string) {
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) {
			lines = append(lines, line)
		}
	}
	return lines
}
