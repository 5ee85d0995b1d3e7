package torture

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// short is what CI does of each pair.
func short(pair string) ordeal {
	o := ordeal{pair: pair, rest: patience, pause: 60 * time.Millisecond}
	if pair == "sqlite+memqueue" {
		o.size = size{kills: 8, freezes: 2, rolls: 1, full: 2}
	} else {
		o.size = size{kills: 8, freezes: 2, rolls: 1, faults: 4}
	}
	if strings.HasSuffix(pair, "+sqs") {
		o.pause, o.spacing = 40*o.pause, 2*time.Second // the simulator is slow
	}
	if strings.HasPrefix(pair, "mongodb+") {
		o.size.elections = 2
	}
	if hasSQLServer(pair) {
		o.size.slow = 3
	}
	return o
}

// TestTorture: processes are killed, frozen, cut off and replaced, and nothing is
// lost, made up, done twice, out of order, left over or miscounted. The seed in
// the log repeats the plan, not the scheduling; docs/internals/fault-testing.md says how to run
// it large.
//
//nolint:paralleltest // all proxies run in this process; beside another run, they are too slow for the short lease
func TestTorture(t *testing.T) {
	testenv.Full(t)
	pairs := []string{"postgres+rabbitmq", "postgres+rabbitmq-existing", "sqlite+memqueue", "mongodb+rabbitmq", "postgres+rocketmq"}
	for _, b := range pulsarBrokers() {
		pairs = append(pairs, "postgres+"+b.name)
	}
	if pair := os.Getenv("GOCAP_TORTURE_PAIR"); pair != "" {
		pairs = []string{pair}
	}
	for _, pair := range pairs {
		t.Run(pair, func(t *testing.T) {
			o := short(pair)
			o.seed = fromEnv(t, "GOCAP_TORTURE_SEED", time.Now().UnixNano())
			for name, n := range map[string]*int{
				"KILLS": &o.size.kills, "FAULTS": &o.size.faults, "FREEZES": &o.size.freezes,
				"ROLLS": &o.size.rolls, "RESTARTS": &o.size.restarts, "ELECTIONS": &o.size.elections, "FULL": &o.size.full, "SLOW": &o.size.slow,
			} {
				*n = int(fromEnv(t, "GOCAP_TORTURE_"+name, int64(*n)))
			}
			d, b := splitPair(t, pair)
			if d.set == nil && o.size.elections > 0 {
				t.Fatal("only MongoDB has elections")
			}
			if !hasSQLServer(pair) && o.size.slow > 0 {
				t.Fatal("only PostgreSQL and MariaDB have slow faults")
			}
			o.roles = rolesFor(b)
			t.Logf("GOCAP_TORTURE_PAIR=%s GOCAP_TORTURE_SEED=%d: %+v", pair, o.seed, o.size)
			v, r := run(t, o)
			t.Logf("%d kills, %d restarts, %v; %d messages, %d seen again at the broker; %d s",
				r.Kills, r.Restarts, r.Faults, r.Messages, r.Again, r.Seconds)
			t.Logf("shared rows: %v", r.Shared)
			// A run on a simulator has too little load to fill the workers.
			if r.Kills >= 50 && o.spacing == 0 && (r.Shared[sharedOnArrival] == 0 || r.Shared[sharedLater] == 0 || r.Shared[sharedCommit] == 0) {
				t.Error("the run has not exercised both ways of sharing rows, and batches")
			}
			if text := v.String(); text != "" {
				t.Error(text)
			}
			if path := os.Getenv("GOCAP_TORTURE_REPORT"); path != "" {
				must(t, r.report(path))
			}
		})
	}
}
