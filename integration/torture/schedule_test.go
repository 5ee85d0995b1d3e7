package torture

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// The clock service has schedules that are due every second. The handler of an occurrence moves the
// schedule's timer, which it cancels first on every third second. Each effect is a posting: its Transfer is
// the number of the schedule plus one of these kinds, and its Amount is the occurrence.
const (
	clockSchedules = 4
	occurred       = 0
	fired          = 100
	cancelled      = 200 // the occurrence has cancelled its predecessor's timer
	notCancelled   = 300
)

// occur handles an occurrence. Its timer's delay is around the interval, so that the next one races with the dispatcher.
func (s bankSettings) occur(ctx context.Context, n int) error {
	at, _ := cap.ScheduledTime(ctx)
	second, name := int(at.Unix()), fmt.Sprint("timer ", n)
	if second%3 == 0 {
		deleted, err := cap.CancelTimer(ctx, nil, name)
		if err == nil {
			err = s.post()(ctx, posting{n + map[bool]int{true: cancelled, false: notCancelled}[deleted], second})
		}
		if err != nil {
			return err
		}
	}
	delay := 900*time.Millisecond + time.Duration(n)*50*time.Millisecond
	if err := cap.Publish(ctx, nil, "fired", posting{n + fired, second}, cap.WithTimer(name), cap.WithDelay(delay)); err != nil {
		return err
	}
	return s.post()(ctx, posting{n + occurred, second})
}

// runClock is a child process.
func runClock() {
	serveInChild(func(s bankSettings, o *cap.Options) {
		o.DefaultGroupName, o.FailedRetryCount = "g", 1<<20
		o.Timers, o.SucceedMessageExpiredAfter, o.CollectorCleaningInterval = true, -1, 200*time.Millisecond
		o.Subscriptions = []subscribe.Subscription{subscribe.To("occurred", s.occur, subscribe.Ordered()), subscribe.To("fired", s.post(), subscribe.Ordered())}
		for n := range clockSchedules {
			o.Schedules = append(o.Schedules, cap.Schedule{Name: fmt.Sprint(n), Every: time.Second, Topic: "occurred", Payload: n, Key: fmt.Sprint(n)})
		}
	})
}

func TestSchedulesAndTimers(t *testing.T) { //nolint:paralleltest // each run has three processes
	testenv.Full(t)
	for _, kind := range append(harness.Kinds(), harness.MongoDB) { //nolint:paralleltest // as above
		t.Run(kind, func(t *testing.T) { tortureClock(t, kind) })
	}
}

// tortureClock kills two of three instances in turn. The first one is only frozen and cut off, so
// no occurrence may be skipped.
func tortureClock(t *testing.T, kind string) {
	t.Helper()
	seed, kills := harness.EnvInt(t, "GOCAP_SCHEDULE_SEED", 1), int(harness.EnvInt(t, "GOCAP_SCHEDULE_KILLS", 12))
	r, rabbit := &sagaRun{t: t, random: rand.New(rand.NewPCG(uint64(seed), 0))}, harness.NewRabbit(t) //nolint:gosec // reproducible
	b := &bank{Kind: kind, Broker: r.faulty(rabbit.URL), Version: rabbit.Version}
	if kind == harness.MongoDB {
		b.DSN = harness.MongoURL(t, testenv.StartMongoDB(t, shortTransactions).DSN, "clock")
	} else {
		b.DSN = harness.NewDSN(t, kind)
	}
	b.store = harness.OpenAnyStore(t, kind, b.DSN, 2)
	if b.createLedger(t); kind != "sqlite" {
		b.DSN = r.faulty(b.DSN)
	}
	settings, err := json.Marshal(b.bankSettings)
	must(t, err)
	spawn := func() *harness.Child { return harness.StartChild(t, "clock", bankEnv+"="+string(settings)) }
	survivor := spawn()
	survivor.Expect("started")
	victims := [2]*harness.Child{spawn(), spawn()}
	var faults sync.WaitGroup
	for kill := range kills {
		lasts, n, how := time.Duration(200+r.random.IntN(3500))*time.Millisecond, r.networks[kill/6%len(r.networks)], []string{cut, blackHole, halfOpen}[r.random.IntN(3)]
		switch kill % 6 {
		case 0:
			faults.Go(func() {
				if err := n.disturb(how, lasts); err != nil {
					t.Error(err)
				}
			})
		case 3:
			survivor.Signal(syscall.SIGSTOP)
			faults.Go(func() { time.Sleep(lasts); survivor.Signal(syscall.SIGCONT) })
		}
		// Half of the kills fall into the milliseconds in which occurrences are published.
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)) + time.Duration(r.random.IntN([]int{20, 1000}[kill%2]))*time.Millisecond)
		i := r.random.IntN(len(victims))
		victims[i].Kill()
		victims[i] = spawn()
	}
	faults.Wait()
	t.Logf("seed %d, %d kills: %s", seed, kills, checkClock(t, b))
}

// checkClock waits for the occurrences up to now, pauses the schedules and checks the ledger.
func checkClock(t *testing.T, b *bank) (summary string) {
	t.Helper()
	read := func() map[int][]int {
		seconds := map[int][]int{}
		for _, p := range b.ledger(t) {
			seconds[p.Transfer] = append(seconds[p.Transfer], p.Amount)
		}
		return seconds
	}
	await := func(what string, done func() bool) { // a slow machine builds a backlog
		until, progress := int(time.Now().Unix()), 0
		testwait.WhileProgressing(t, what, func() int { return progress }, func() bool {
			time.Sleep(250 * time.Millisecond)
			progress = len(slices.DeleteFunc(b.ledger(t), func(p posting) bool { return p.Amount > until }))
			return done()
		})
	}
	op, err := operator.New(b.store, operator.Config{})
	must(t, err)
	end := int(time.Now().Unix())
	defer func() {
		if t.Failed() {
			t.Logf("the ledger at %d: %v", end, read())
		}
	}()
	for n := range clockSchedules {
		await(fmt.Sprint("schedule ", n, " has no gap"), func() bool {
			got := slices.Compact(slices.Sorted(slices.Values(read()[n])))
			return len(got) > 0 && slices.Index(got, end) == end-got[0]
		})
		_, err := op.PauseSchedule(t.Context(), operator.ScheduleID{Name: fmt.Sprint(n)}, "")
		must(t, err)
	}
	schedules, err := op.Schedules(t.Context())
	must(t, err)
	for n, s := range schedules {
		await(fmt.Sprint("the last occurrence of schedule ", n, " is handled"), func() bool { return slices.Contains(read()[n], int(s.LastRun.Unix())) })
	}
	await("the last timer of each schedule fires", func() bool {
		ledger := read()
		return !slices.ContainsFunc([]int{0, 1, 2, 3}, func(n int) bool { return !slices.Contains(ledger[n+fired], ledger[n][len(ledger[n])-1]) })
	})
	harness.WaitStoreIdle(t, b.store)
	ledger, totals := read(), map[int]int{}
	for kind, seconds := range ledger {
		if totals[kind/100*100] += len(seconds); len(slices.Compact(slices.Sorted(slices.Values(seconds)))) < len(seconds) {
			t.Errorf("postings of %d are repeated: %v", kind, seconds)
		}
	}
	for n := range clockSchedules {
		for i, second := range ledger[n][1:] { // in the order of handling
			hasFired := slices.Contains(ledger[n+fired], ledger[n][i])
			if slices.Contains(ledger[n+cancelled], second) && hasFired || slices.Contains(ledger[n+notCancelled], second) && !hasFired {
				t.Errorf("schedule %d: the timer of %d has fired: %t, against the result of CancelTimer", n, ledger[n][i], hasFired)
			}
		}
	}
	return fmt.Sprintf("%d occurrences, %d timers fired, %d cancelled", totals[occurred], totals[fired], totals[cancelled])
}
