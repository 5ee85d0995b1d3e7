package compare

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
)

// backlog: what grows with the rows that wait. In each row of the table a variant
// does the same as in relay.
func backlog(o options) (list []scenario) {
	for _, n := range []int{20_000, 200_000, 1_000_000} {
		for _, intoSink := range []bool{true, false} {
			to, most := "sink", 3
			if !intoSink {
				to = "rabbitmq " + o.queue
			}
			if n > 200_000 {
				most = 1
			}
			list = append(list, scenario{stage: fmt.Sprintf("backlog of %d", n), storage: "postgres", transport: to, workers: 1, most: most, variants: []variant{
				{raw, n, grown(rawRelay(intoSink, batch))},
				{"gocap, own rows", n, grown(relayOwn(intoSink))},
				{"gocap, unowned rows", n, grown(relayUnowned(intoSink))},
			}})
		}
	}
	return list
}

// grown also measures by how much the memory of the process grew at the most.
func grown(f setup) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		do, err := f(ctx, s)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			debug.FreeOSMemory()
			if err := os.WriteFile("/proc/self/clear_refs", []byte("5"), 0); err != nil {
				return measure{}, err
			}
			before := memory("VmRSS:")
			m, err := do(ctx)
			m.growth = memory("VmHWM:") - before
			return m, err
		}, nil
	}
}

// memory is a figure of this process in MiB.
func memory(name string) float64 {
	text, _ := os.ReadFile("/proc/self/status") //nolint:errcheck // then it is 0
	for line := range bytes.Lines(text) {
		if rest, ok := strings.CutPrefix(string(line), name); ok {
			kib, _ := strconv.ParseFloat(strings.Fields(rest)[0], 64) //nolint:errcheck // as before
			return kib / 1024
		}
	}
	return 0
}
