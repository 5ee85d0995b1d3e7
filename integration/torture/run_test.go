package torture

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

// patience is for processes that start, rest and end on a machine with other things to
// do.
const patience = 3 * time.Minute

// ordeal is one run.
type ordeal struct {
	pair   string // database+broker
	seed   int64
	size   size
	broken string        // a safeguard that the instances have switched off
	rest   time.Duration // how long coming to rest may go without progress
	roles  []role
	pause  time.Duration // of each of the two publishers of a process
	slow   time.Duration // how long handlers take
	long   bool          // whoever is frozen is so past his lease

	spacing time.Duration // added to the wait before each event
}

// role is what the processes of a slot do.
type role struct {
	publishes, runs, handles bool
	onContextDB              bool          // if the database has one
	clock                    time.Duration // how wrong its clock is
}

func rolesFor(b broker) []role {
	all := role{publishes: true, runs: true, handles: true}
	fast, slow := all, all
	fast.clock, slow.clock = 3*time.Second, -time.Hour
	fast.onContextDB = true
	publisher := role{publishes: true, clock: time.Second} // its rows have no owner
	if !b.shared {
		return []role{all, fast, slow, publisher}
	}
	relay, consumer := role{publishes: true, runs: true}, role{runs: true, handles: true}
	return []role{all, fast, slow, consumer, relay, publisher}
}

// arena is where an ordeal takes place.
type arena struct {
	t          *testing.T
	o          ordeal
	db         database
	broker     broker
	dbServer   *testenv.Server // own nodes; nil: the shared ones
	mqServer   *testenv.Server
	set        *testenv.ReplicaSet
	failover   *failover
	backup     *gorm.DB // the transaction of oldSnapshot
	shop       shop     // of the checker
	fleet      *fleet
	raw        *raw
	done       result
	countFault sync.Mutex
	election   sync.Mutex // one at a time, or no majority is left
}

func splitPair(t *testing.T, pair string) (d database, b broker) {
	t.Helper()
	for _, d := range databases() {
		for _, b := range brokers() {
			if d.name+"+"+b.name == pair {
				return d, b
			}
		}
	}
	t.Fatalf("there is no pair %q", pair)
	return d, b
}

// run does to a fleet what the seed says, and returns what the checker finds.
func run(t *testing.T, o ordeal) (verdicts, result) {
	t.Helper()
	a := &arena{t: t, o: o, done: result{Seed: o.seed, Pair: o.pair, Broken: o.broken, Faults: map[string]int{}}}
	a.db, a.broker = splitPair(t, o.pair)
	a.prepare()
	began := time.Now()
	a.fleet.slots[0].role.ReadyWhenReceiving = true // then all groups have a queue
	a.fleet.slots[0].start(nil)
	a.wait(a.fleet.slots[0])
	for _, s := range a.fleet.slots[1:] {
		s.start(nil)
	}
	a.fleet.slots[0].role.ReadyWhenReceiving = false
	a.fleet.living(patience)
	stopRetries := a.retryFailures()
	defer stopRetries()
	a.torture()
	v := a.end()
	a.done.Seconds = int(time.Since(began).Seconds())
	a.done.Verdicts = v.counts()
	return v, a.done
}

func (a *arena) wait(s *slot) {
	a.t.Helper()
	select {
	case <-s.now.ready:
	case <-s.now.exited:
		a.t.Fatalf("the first process has ended, see %s", a.fleet.dir)
	case <-time.After(patience):
		a.t.Fatalf("the first process does not get ready, see %s", a.fleet.dir)
	}
}

// logDir returns a folder for the logs of a run. It is kept if the test fails or GOCAP_TORTURE_DIR is set.
func logDir(t *testing.T, pair string) string {
	t.Helper()
	parent := os.Getenv("GOCAP_TORTURE_DIR")
	dir, err := os.MkdirTemp(parent, pair+"-") //nolint:usetesting // it can outlive the test
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs of the processes are in %s", dir)
		} else if parent == "" {
			must(t, os.RemoveAll(dir)) //nolint:gosec // the folder that was created above
		}
	})
	return dir
}

func (a *arena) prepare() {
	t := a.t
	t.Helper()
	dir := logDir(t, a.o.pair)
	server, queue := "", ""
	if a.db.server != nil {
		server = a.db.server(t)
	}
	if a.db.set != nil {
		a.set = a.db.set(t)
		server = a.set.URL
	}
	if a.broker.server != nil && (a.broker.own == nil || a.o.size.restarts == 0) {
		queue = a.broker.server(t)
	}
	if a.o.size.restarts > 0 {
		if a.db.own != nil {
			a.dbServer = a.db.own(t)
			server = a.dbServer.DSN
		}
		if a.broker.own != nil {
			a.mqServer = a.broker.own(t)
			queue = a.mqServer.DSN
		}
	}
	if a.o.size.promotes {
		a.failover = startFailover(t)
		server = a.failover.dsn
	}
	addr := a.db.place(t, server)
	if a.broker.shared && a.broker.server == nil {
		queue = addr
	}
	var err error
	a.shop, err = a.db.open(addr, nil)
	must(t, err)
	t.Cleanup(func() { must(t, a.shop.close()) })
	must(t, a.shop.prepare(t.Context()))
	version := "t" + cap.NewID()[24:]
	if a.broker.clear != nil && a.mqServer == nil {
		t.Cleanup(func() { a.broker.clear(t, queue, version) })
	}
	if a.broker.prepare != nil {
		a.broker.prepare(t, queue, version)
	}
	if a.broker.listen != nil {
		a.raw = a.broker.listen(t, queue, version)
	}
	a.fleet = &fleet{tb: t, dir: dir}
	for i, r := range a.o.roles {
		s := &slot{f: a.fleet, role: settings{
			Database: a.db.name, Broker: a.broker.name, DB: addr, Queue: queue, Version: version,
			Publishes: r.publishes, Runs: r.runs, Handles: r.handles, OnContextDB: r.onContextDB, ClockOffset: r.clock, Broken: a.o.broken, Pause: a.o.pause, Slow: a.o.slow,
		}}
		if a.db.hosts != nil {
			for _, host := range a.db.hosts(server) {
				n := newNetwork(t, fmt.Sprint("db", i), host)
				s.db, s.role.ViaDB = append(s.db, n), append(s.role.ViaDB, n.addr())
			}
		}
		if a.broker.shared {
			s.broker = []*network{newNetwork(t, fmt.Sprint("broker", i), hostOfURL(queue))}
			s.role.ViaQueue = s.broker[0].addr()
		}
		a.fleet.slots = append(a.fleet.slots, s)
	}
	t.Cleanup(func() { // whatever has happened
		for _, s := range a.fleet.slots {
			if s.now != nil {
				s.kill()
			}
		}
	})
}

// torture goes through the plan.
func (a *arena) torture() {
	var under sync.WaitGroup
	for _, e := range planned(a.o.seed, a.o.size, len(a.fleet.slots), a.broker.shared) {
		time.Sleep(e.after + a.o.spacing) // the plan's moment
		if e.kind == freeze && a.o.long {
			e.lasts = max(e.lasts, 2*lease)
		}
		switch e.kind {
		case kill: // at once, and in order
			s := a.fleet.slots[e.slot]
			s.start(s.kill())
			a.done.Kills++
		case promotion, stalled:
			a.disturbAll(func(ctx context.Context) error { return a.failover.promote(ctx, a.shop, e.kind == stalled) })
			a.counted(e.kind)
		case oldSnapshot:
			a.beginBackup()
		case restart:
			under.Wait() // a server that is away hides what happens to its network
			a.restart(e)
		default:
			under.Go(func() { a.do(e) })
		}
	}
	under.Wait()
}

func (a *arena) counted(kind string) {
	a.countFault.Lock()
	defer a.countFault.Unlock()
	a.done.Faults[kind]++
}

func (a *arena) do(e event) {
	switch e.kind {
	case freeze:
		a.fleet.slots[e.slot].freeze(e.lasts)
	case roll:
		s := a.fleet.slots[e.slot]
		s.start(s.stop(patience))
	case fullPages, fullFile:
		s := a.fleet.slots[e.slot]
		s.disturb(func() { s.tell(e.kind); time.Sleep(e.lasts); s.tell("free") })
	case fullPool:
		s := a.fleet.slots[e.slot]
		s.disturb(func() { s.tell(fullPool); time.Sleep(e.lasts); s.tell(freePool) })
	case stepDown, killPrimary:
		a.election.Lock()
		defer a.election.Unlock()
		a.disturbAll(func(ctx context.Context) error { return a.elect(ctx, e.kind) })
	default:
		a.network(e)
	}
	a.counted(e.kind)
}

func (a *arena) bad(err error) {
	if err != nil {
		a.t.Error(err)
	}
}

func (a *arena) network(e event) {
	slots := a.fleet.slots
	if e.slot != everywhere {
		slots = slots[e.slot : e.slot+1]
	}
	var all sync.WaitGroup
	for _, s := range slots {
		networks := s.db
		if e.on == "broker" {
			networks = s.broker
		}
		for _, n := range networks {
			all.Go(func() { s.disturb(func() { a.bad(n.disturb(e.kind, e.lasts)) }) })
		}
	}
	all.Wait()
}

// restart ends a node of our own, in one way or the other.
func (a *arena) restart(e event) {
	server := a.dbServer
	if e.on == "broker" && a.mqServer != nil {
		server = a.mqServer
	}
	if server == nil { // a replica set has elections instead
		return
	}
	a.disturbAll(func(ctx context.Context) error {
		// MariaDB without a binary log shows commits that are not on the disk yet.
		if a.done.Restarts%2 == 1 && (server == a.mqServer || a.db.name != "mariadb") {
			return errors.Join(server.Kill(), server.Start(ctx))
		}
		return server.Restart(ctx)
	})
	a.done.Restarts++
}

// elect makes the replica set elect another primary.
func (a *arena) elect(ctx context.Context, how string) error {
	if how == stepDown {
		return a.set.StepDown(ctx)
	}
	killed, err := a.set.Primary(ctx)
	if err == nil {
		err = killed.Kill()
	}
	if err == nil {
		_, err = a.set.Primary(ctx)
		err = errors.Join(err, killed.Start(ctx))
	}
	return err
}

// disturbAll marks all processes while f does something to a server.
func (a *arena) disturbAll(f func(ctx context.Context) error) {
	do := func() {
		ctx, cancel := context.WithTimeout(a.t.Context(), 2*time.Minute)
		defer cancel()
		a.bad(f(ctx))
	}
	for _, s := range a.fleet.slots {
		inner := do
		do = func() { s.disturb(inner) }
	}
	do()
}
