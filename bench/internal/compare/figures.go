package compare

import (
	"context"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/bench/internal/sagas"
	"github.com/capbus/gocap/bench/internal/workers"
)

// RunFigures measures all published figures. Its budget is too long to cut a run.
func RunFigures(ctx context.Context, args []string) error {
	return Run(ctx, append([]string{"-stages=figures", "-out=results.json", "-runs=5", "-budget=24h"}, args...))
}

// readmeFigures shortens other stages, so that all of them fit into about 35 minutes on two cores.
func readmeFigures(o options) []scenario {
	crowd := []load{{clients: 200, duration: 20 * time.Second}}
	latency := latencyDirect(o)[0].only("raw with an inbox", "gocap", "river tuned", "river")
	latency.most = 1
	eightWriters := slices.DeleteFunc(publishPostgres(o), func(sc scenario) bool { return sc.workers != 8 })
	return []scenario{
		serviceOnMySQL(o, onMySQL).sized(1500).only("by hand", "gocap", "gocap, 32 workers"),
		serviceOnMySQL(o, onOwnPool).sized(1500).only("by hand", "gocap", "gocap, 32 workers"),
		readmeService(o)[0],
		oneRow(o)[0],
		jobs(o)[0], jobs(o)[1], jobStarts(o)[0], jobStarts(o)[1], jobStarts(o)[2],
		transaction(o)[0].sized(3000).only("by hand, pipelined", "gocap on pgx", "gocap"),
		batches(o)[0].sized(12_000).only(raw, "gocap", "gocap, shared transaction"),
		relayRabbit(o)[0].sized(12_000),
		eightWriters[0].only(raw, "gocap"), publishMySQL(o)[0], publishMySQL(o)[1],
		peakRows(o, "postgres", crowd)[0], peakRows(o, onMySQL, crowd)[0], peakRows(o, onOwnPool, crowd)[0],
		oneKey(o)[0].sized(2000), busyKey(o)[0].sized(5000),
		latency, orderedInstances(o)[0], cost(o)[0], largeMessages(o)[0],
		manyGroups(o)[0], idle(o)[0].only("gocap", "river"),
		startInFleet(o)[0], absentSubscription(o)[0], removedSubscription(o)[0], blockedKeys(o)[0],
		{stage: "saga", storage: "postgres", transport: "rabbitmq quorum", baseline: "by hand", external: func(ctx context.Context, args []string) (cli.Rates, error) {
			return sagas.Measure(ctx, append(args, "-rabbitmq", o.amqp, "-limit=24h"))
		}},
		{stage: "workers", storage: "postgres", transport: "in process", baseline: "started with 16", external: workers.Measure},
	}
}

func (sc scenario) measureExternal(ctx context.Context, o options, book *results) error {
	rates, err := sc.external(ctx, []string{"-postgres", o.postgres})
	if err != nil {
		return err
	}
	got := map[string][]measure{}
	for _, name := range slices.Sorted(maps.Keys(rates)) {
		sc.variants = append(sc.variants, variant{name: name})
		for _, rate := range rates[name] {
			got[name] = append(got[name], measure{rate: rate})
		}
	}
	return book.put(sc.entries(o.payload, len(rates[sc.baseline]), got))
}

// sized gives the first variant this many messages, and scales the other variants in proportion.
func (sc scenario) sized(messages int) scenario {
	usual := sc.variants[0].messages
	sc.variants = slices.Clone(sc.variants)
	for i, v := range sc.variants {
		sc.variants[i].messages = v.messages * messages / usual
	}
	return sc
}

// only keeps the variants that have these names.
func (sc scenario) only(names ...string) scenario {
	sc.variants = slices.DeleteFunc(slices.Clone(sc.variants), func(v variant) bool { return !slices.Contains(names, v.name) })
	return sc
}

// currentCommit returns the checkout's commit, with the suffix "-dirty" if a tracked file has changed.
// It returns an empty string outside a Git checkout.
func currentCommit(ctx context.Context) string {
	out, err := exec.CommandContext(ctx, "git", "describe", "--always", "--dirty", "--exclude=*").Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}
