package torture

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mongodb"
)

// bank is a service with its own database and two instances.
type bank struct {
	bankSettings

	store     harness.Store // not behind the faulty network
	instances [2]*harness.Child
}

func (b *bank) mongo() *mongo.Database { return b.store.(*mongodb.Store).Database() }

func (b *bank) createLedger(t *testing.T) {
	t.Helper()
	if store, ok := b.store.(*gormstore.Store); ok {
		must(t, store.DB().AutoMigrate(&posting{}))
		return
	}
	must(t, b.mongo().CreateCollection(t.Context(), "postings"))
}

func (b *bank) ledger(t *testing.T) (postings []posting) {
	t.Helper()
	if store, ok := b.store.(*gormstore.Store); ok {
		must(t, store.DB().Find(&postings).Error)
		return postings
	}
	cursor, err := b.mongo().Collection("postings").Find(t.Context(), bson.D{})
	must(t, err)
	must(t, cursor.All(t.Context(), &postings))
	return postings
}

type sagaRun struct {
	t         *testing.T
	random    *rand.Rand
	banks     []*bank // the first coordinates
	networks  []*network
	client    *cap.Bus
	transfers []transfer
}

var hostAndPort = regexp.MustCompile(`[@(/]([\w.-]+:\d+)(?:[/)]|$)`)

// faulty returns an address that leads through a new network.
func (r *sagaRun) faulty(address string) string {
	server := hostAndPort.FindStringSubmatch(address)[1]
	n := newNetwork(r.t, server, server)
	r.networks = append(r.networks, n)
	return strings.Replace(address, server, n.addr(), 1)
}

// newSagaRun puts the banks on SQL databases, or all on mongoServer if that is not nil.
func newSagaRun(t *testing.T, noMarkers bool, mongoServer *testenv.Server) *sagaRun {
	t.Helper()
	testenv.Full(t)
	seed := harness.EnvInt(t, "GOCAP_SAGA_SEED", 1)
	t.Log("seed", seed)
	r := &sagaRun{t: t, random: rand.New(rand.NewPCG(uint64(seed), 0))} //nolint:gosec // reproducible
	rabbit := harness.NewRabbit(t)
	broker := r.faulty(rabbit.URL)
	for _, s := range []bankSettings{
		{Step: "fee", Group: "g", Kind: "postgres"}, {Step: "debit", Group: "other", Kind: "mariadb"}, {Step: "credit", Group: "third", Kind: "postgres"},
	} {
		var dsn string
		if mongoServer != nil {
			s.Kind, dsn = harness.MongoDB, harness.MongoURL(t, mongoServer.DSN, s.Step)
		} else {
			dsn = harness.NewDSN(t, s.Kind)
		}
		s.DSN, s.Broker, s.Version, s.NoMarkers = r.faulty(dsn), broker, rabbit.Version, noMarkers
		b := &bank{bankSettings: s, store: harness.OpenAnyStore(t, s.Kind, dsn, 2)}
		b.createLedger(t)
		for i := range b.instances {
			r.spawn(b, i).Expect("started")
		}
		r.banks = append(r.banks, b)
	}
	r.client = harness.NewBus(t, r.banks[0].store, nil, func(o *cap.Options) { o.Version = rabbit.Version })
	return r
}

func (r *sagaRun) spawn(b *bank, i int) *harness.Child {
	settings, err := json.Marshal(b.bankSettings)
	must(r.t, err)
	b.instances[i] = harness.StartChild(r.t, "bank", bankEnv+"="+string(settings))
	return b.instances[i]
}

// start starts transfers, of which a share is refused and one in 50 is delayed.
func (r *sagaRun) start(n int, refusals float64) {
	must(r.t, r.client.InTx(r.t.Context(), func(ctx context.Context, tx cap.Tx) error {
		for range n {
			t, step := transfer{ID: len(r.transfers), Amount: 2 + r.random.IntN(1000)}, r.banks[r.random.IntN(len(r.banks))].Step
			if r.random.Float64() < refusals {
				t.RefusedBy = step
			} else if t.ID%50 == 0 {
				t.DelayedBy = step
			}
			r.transfers = append(r.transfers, t)
			if _, err := transferSaga().Start(ctx, r.client, tx, strconv.Itoa(t.ID), t); err != nil {
				return err
			}
		}
		return nil
	}))
}

func (r *sagaRun) count(statuses ...string) int {
	if store, ok := r.banks[0].store.(*gormstore.Store); ok {
		return harness.Int(r.t, store.DB(), "SELECT count(*) FROM cap_sagas WHERE status IN ?", statuses)
	}
	n, err := r.banks[0].mongo().Collection("cap_sagas").CountDocuments(r.t.Context(), bson.M{"status": bson.M{"$in": statuses}})
	must(r.t, err)
	return int(n)
}

// waitUntilActive waits until at most limit sagas are running or compensating.
func (r *sagaRun) waitUntilActive(limit int) {
	testwait.WhileProgressing(r.t, "sagas finish", func() int { return r.count("completed", "compensated") }, func() bool {
		time.Sleep(100 * time.Millisecond)
		return r.count("running", "compensating") <= limit
	})
}

// finish waits for late actions, and then repeats the oldest commands past the inboxes.
func (r *sagaRun) finish() {
	r.waitUntilActive(0)
	for _, b := range r.banks {
		harness.WaitStoreIdle(r.t, b.store)
		op, err := operator.New(b.store, operator.Config{})
		must(r.t, err)
		_, err = op.Replay(r.t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{ConfirmReplay: true, Most: len(r.transfers) / 10})
		must(r.t, err)
		harness.WaitStoreIdle(r.t, b.store)
	}
}

// violations compares the ledgers with the outcome of every saga.
func (r *sagaRun) violations() (found []string) {
	total, ledgers := 0, map[string]map[int][]int{}
	for _, b := range r.banks {
		ledgers[b.Step] = map[int][]int{}
		for _, p := range b.ledger(r.t) {
			total, ledgers[b.Step][p.Transfer] = total+p.Amount, append(ledgers[b.Step][p.Transfer], p.Amount)
		}
	}
	if total != 0 {
		found = append(found, fmt.Sprintf("money is not conserved: the ledgers sum to %d", total))
	}
	ends := map[string]int{}
	for _, t := range r.transfers {
		state, err := transferSaga().Get(r.t.Context(), r.client, strconv.Itoa(t.ID))
		must(r.t, err)
		cause, _, _ := strings.Cut(state.Reason, ":")
		ends[strings.TrimSpace(string(state.Status)+" "+cause)]++
		for step, ledger := range ledgers {
			got := ledger[t.ID]
			done := state.Status == saga.Completed && t.RefusedBy == "" && len(got) == 1 && got[0] == t.amount(step)
			undone := state.Status == saga.Compensated && (len(got) == 0 || len(got) == 2 && got[0] == -got[1] && t.RefusedBy != step)
			if !done && !undone {
				found = append(found, fmt.Sprintf("%+v is %s %s, but %s has posted %v", t, state.Status, state.Problem, step, got))
			}
		}
	}
	r.t.Logf("%d transfers: %v; %d violations", len(r.transfers), ends, len(found))
	return found
}

func TestSagaTransfersConserveMoney(t *testing.T) { //nolint:paralleltest // it starts six processes
	newSagaRun(t, false, nil).conserveMoney(120, 6)
}

func TestSagaTransfersOnMongoDB(t *testing.T) { //nolint:paralleltest // it starts six processes
	testenv.Full(t)
	newSagaRun(t, false, testenv.StartMongoDB(t, shortTransactions)).conserveMoney(60, 3)
}

// conserveMoney runs transfers under kills and network faults. The environment can raise their numbers.
func (r *sagaRun) conserveMoney(transfers, kills int) {
	t := r.t
	transfers, kills = int(harness.EnvInt(t, "GOCAP_SAGA_TRANSFERS", int64(transfers))), int(harness.EnvInt(t, "GOCAP_SAGA_KILLS", int64(kills)))
	var faults sync.WaitGroup
	defer faults.Wait()
	for kill := range kills {
		r.waitUntilActive(200)
		r.start(transfers*(kill+1)/kills-len(r.transfers), 0.2)
		if kill%6 == 0 {
			n, kind := r.networks[r.random.IntN(len(r.networks))], []string{cut, blackHole, halfOpen, latency}[r.random.IntN(4)]
			lasts := time.Duration(200+r.random.IntN(1800)) * time.Millisecond
			faults.Go(func() {
				if err := n.disturb(kind, lasts); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Duration(200+r.random.IntN(600)) * time.Millisecond)
		b, i := r.banks[r.random.IntN(len(r.banks))], r.random.IntN(2)
		b.instances[i].Kill()
		r.spawn(b, i)
	}
	faults.Wait()
	r.finish()
	t.Logf("%d kills, %d network faults", kills, (kills+5)/6)
	if found := r.violations(); len(found) > 0 {
		t.Error(strings.Join(found[:min(len(found), 20)], "\n"))
	}
}

// There are no refusals here, because a refusal needs its marker to finish.
func TestSagaCheckFailsWithoutMarkers(t *testing.T) { //nolint:paralleltest // it starts six processes
	r := newSagaRun(t, true, nil)
	r.start(20, 0)
	r.finish()
	found := r.violations()
	if len(found) == 0 {
		t.Fatal("late and repeated commands went unnoticed")
	}
	t.Log(found[0])
}
