package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

const (
	soakEnv       = "GOCAP_SOAK_SERVICE"
	soakRetention = 2 * time.Minute
	soakAccounts  = 100

	// An instance prints its measurements on sampleSignal, and stops publishing on quietSignal.
	sampleSignal = syscall.SIGUSR1
	quietSignal  = syscall.SIGUSR2
)

// soakSettings configures an instance of the soak test.
type soakSettings struct {
	DSN, Broker, Version string
	Interval             time.Duration // between its orders
}

// soakOrder is the body of every message. Its number decides how it fails.
type soakOrder struct {
	Number  int
	Placed  time.Time
	Padding string
}

// book changes a balance. All bookings of an order add up to zero, so a table of constant
// size shows lost and repeated effects.
func (o soakOrder) book(tx *gorm.DB, amount int) error {
	return tx.Exec("UPDATE balances SET amount = amount + ? WHERE account = ?", amount, o.Number%soakAccounts).Error
}

func soakSaga() saga.Definition[soakOrder] {
	whole := func(o soakOrder) soakOrder { return o }
	return saga.Definition[soakOrder]{Name: "checkout", Retention: soakRetention, Steps: []saga.Step[soakOrder]{
		{Name: "reserve", Action: saga.Send("reserve", whole), Compensate: saga.Send("release", whole), Timeout: soakRetention / 2},
		{Name: "charge", Action: saga.Send("charge", whole), Compensate: saga.Send("refund", whole), Timeout: soakRetention / 2},
	}}
}

// soakService is an instance, which publishes and handles orders.
type soakService struct {
	bus *cap.Bus

	mu        sync.Mutex
	latencies []float64 // in milliseconds, since the last sample
}

func (s *soakService) subscriptions() []subscribe.Subscription {
	book := func(amount int) func(context.Context, soakOrder) error {
		return gormstore.Handle(func(_ context.Context, tx *gorm.DB, o soakOrder) error { return o.book(tx, amount) })
	}
	flaky := func(ctx context.Context, o soakOrder) error {
		info, _ := cap.InfoFromContext(ctx)
		if info.Attempt == 1 {
			s.mu.Lock()
			s.latencies = append(s.latencies, time.Since(o.Placed).Seconds()*1000)
			s.mu.Unlock()
		}
		err := book(-1)(ctx, o)
		if err == nil && o.Number%25 == 0 && info.Attempt <= 2 {
			return fmt.Errorf("order %d needs a retry", o.Number)
		}
		return err
	}
	charge := func(ctx context.Context, o soakOrder) error {
		if o.Number%50 == 0 {
			return saga.Refuse("no funds")
		}
		return book(-1)(ctx, o)
	}
	reject := func(context.Context, soakOrder) error { return subscribe.Reject(errors.New("invalid")) }
	return []subscribe.Subscription{
		subscribe.To("placed", flaky), subscribe.To("changed", flaky, subscribe.Group("ordered"), subscribe.Ordered()), subscribe.To("invalid", reject),
		soakSaga().Coordinator(), saga.Participant("reserve", book(1)), saga.Participant("release", book(-1)),
		saga.Participant("charge", charge), saga.Participant("refund", book(1)),
	}
}

// place publishes the messages of an order. A key is used for ten orders and never again, so
// that state which is kept for each key shows as growth.
func (s *soakService) place(ctx context.Context, instance string, number int) error {
	o := soakOrder{Number: number, Placed: time.Now(), Padding: strings.Repeat("x", 200)}
	return s.bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		err := errors.Join(o.book(tx.(*gorm.DB), 2), s.bus.Publish(ctx, tx, "placed", o),
			s.bus.Publish(ctx, tx, "changed", o, cap.WithKey(fmt.Sprint(instance, "-", number/10))))
		switch {
		case err != nil:
		case number%10 == 0:
			_, err = soakSaga().Start(ctx, s.bus, tx, cap.NewID(), o)
		case number%100 == 1:
			err = s.bus.Publish(ctx, tx, "invalid", o)
		}
		return err
	})
}

func (s *soakService) measure(ctx context.Context) soakSample {
	s.bus.Health(ctx) // as a probe would
	runtime.GC()
	runtime.GC() // the second collection empties sync.Pools
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	files, err := os.ReadDir("/dev/fd")
	harness.Check(err)
	sample := soakSample{"heap_kB": float64(memory.HeapAlloc >> 10), "goroutines": float64(runtime.NumGoroutine()), "open_files": float64(len(files))}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.latencies) > 0 {
		sample["latency_ms"] = median(s.latencies)
	}
	s.latencies = nil
	return sample
}

// runSoakService is a child process that runs until its standard input is closed.
func runSoakService() {
	ctx := context.Background()
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, sampleSignal, quietSignal)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		signals <- syscall.SIGTERM
	}()
	var settings soakSettings
	harness.Check(json.Unmarshal([]byte(os.Getenv(soakEnv)), &settings))
	store, err := harness.Open("postgres", settings.DSN, 20)
	harness.Check(err)
	s := &soakService{}
	s.bus, err = cap.New(cap.Options{
		Storage: store, Transport: harness.OpenRabbit(settings.Broker, settings.Version).Transport, Version: settings.Version,
		DefaultGroupName: "shop", Subscriptions: s.subscriptions(), Logger: slog.New(slog.NewTextHandler(harness.LogOutput(), nil)),
		Concurrency: 4, ImmediateRetries: 1, FailedRetryInterval: time.Second, FailedThresholdCallback: func(context.Context, cap.FailedInfo) {},
		SucceedMessageExpiredAfter: soakRetention, FailedMessageExpiredAfter: soakRetention, CollectorCleaningInterval: soakRetention / 8,
	})
	harness.Check(err)
	harness.Check(s.bus.Start(ctx))
	harness.Println("started")
	s.serve(ctx, settings.Interval, signals)
	harness.Check(s.bus.Stop(ctx))
}

func (s *soakService) serve(ctx context.Context, interval time.Duration, signals <-chan os.Signal) {
	instance := cap.NewID()
	orders := time.NewTicker(interval)
	defer orders.Stop()
	for placed := 0; ; {
		select {
		case <-orders.C:
			placed++
			harness.Check(s.place(ctx, instance, placed))
		case received := <-signals:
			switch received {
			case sampleSignal:
				line, err := json.Marshal(s.measure(ctx))
				harness.Check(err)
				harness.Println(string(line))
			case quietSignal:
				orders.Stop()
				harness.Println("quiet")
			default:
				return
			}
		}
	}
}
