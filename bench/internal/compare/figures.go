package compare

import (
	"context"
	"os/exec"
	"slices"
	"strings"
)

// RunFigures measures all figures of the README. Its budget is too long to cut a run.
func RunFigures(ctx context.Context, args []string) error {
	return Run(ctx, append([]string{"-stages=figures", "-runs=5", "-budget=24h"}, args...))
}

// readmeFigures shortens other stages, so that five runs of all of them fit into about eight minutes on two cores.
func readmeFigures(o options) []scenario {
	return []scenario{
		serviceOnMySQL(o, onMySQL).sized(1500).only("by hand", "gocap"),
		serviceOnMySQL(o, onOwnPool).sized(1500).only("by hand", "gocap"),
		readmeService(o)[0].sized(2500),
		oneRow(o)[0],
		transaction(o)[0].sized(3000).only("by hand, pipelined", "gocap on pgx", "gocap"),
		batches(o)[0].sized(12_000).only(raw, "gocap", "gocap, shared transaction"),
		relayRabbit(o)[0].sized(12_000),
	}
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
