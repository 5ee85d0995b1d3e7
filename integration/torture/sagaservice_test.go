package torture

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
)

// transfer moves money from the source bank to the target bank, less a fee for the
// coordinating service.
type transfer struct {
	ID, Amount int
	RefusedBy  string // a step
	DelayedBy  string // a step whose action comes only after its timeout
}

// posting is a row of a service's ledger. The table has no key, so a repeated effect shows.
type posting struct{ Transfer, Amount int }

func (t transfer) amount(step string) int {
	return map[string]int{"debit": -t.Amount, "fee": 1, "credit": t.Amount - 1}[step]
}

const transferTimeout = 6 * time.Second

func transferSaga() saga.Definition[transfer] {
	def := saga.Definition[transfer]{Name: "transfer"}
	whole := func(t transfer) transfer { return t }
	for _, step := range []string{"debit", "fee", "credit"} {
		def.Steps = append(def.Steps, saga.Step[transfer]{
			Name: step, Action: saga.Send(step, whole), Compensate: saga.Send(step+".undo", whole), Timeout: transferTimeout, WithPrevious: step == "credit",
		})
	}
	return def
}

// bankSettings configures a child process.
type bankSettings struct {
	Step, Group, Kind, DSN, Broker, Version string
	NoMarkers                               bool
}

const bankEnv = "GOCAP_SAGA_SERVICE"

// withoutMarkers stores no markers, so every command looks like the first of its step.
type withoutMarkers struct{ *gormstore.Store }

func (s withoutMarkers) InsertSaga(ctx context.Context, tx any, r storage.SagaRecord) (bool, error) {
	if r.Run == "" {
		return true, nil
	}
	return s.Store.InsertSaga(ctx, tx, r)
}

// post returns a handler that adds a posting in the inbox transaction.
func (s bankSettings) post() func(context.Context, posting) error {
	if s.Kind == harness.MongoDB {
		return mongodb.Handle(func(ctx context.Context, db *mongo.Database, p posting) error {
			_, err := db.Collection("postings").InsertOne(ctx, p)
			return err
		})
	}
	return gormstore.Handle(func(_ context.Context, tx *gorm.DB, p posting) error { return tx.Create(&p).Error })
}

func (s bankSettings) subscriptions() []subscribe.Subscription {
	add := s.post()
	post := func(ctx context.Context, t transfer) error {
		if err := add(ctx, posting{t.ID, t.amount(s.Step)}); err != nil {
			return err
		}
		if t.RefusedBy == s.Step {
			return saga.Refuse("account closed") // after the write, which must be rolled back
		}
		if info, _ := cap.InfoFromContext(ctx); t.DelayedBy == s.Step && info.Attempt == 1 {
			return subscribe.RetryAfter(transferTimeout+2*time.Second, errors.New("delayed"))
		}
		return nil
	}
	undo := func(ctx context.Context, t transfer) error {
		return add(ctx, posting{t.ID, -t.amount(s.Step)})
	}
	shared := subscribe.SharedTx(keyRun(os.Getpid())) // in half of the processes
	subs := []subscribe.Subscription{saga.Participant(s.Step, post, shared), saga.Participant(s.Step+".undo", undo, shared)}
	if s.Step == "fee" {
		subs = append(subs, transferSaga().Coordinator(shared))
	}
	return subs
}

// runBank is a child process that serves one step.
func runBank() {
	serveInChild(func(s bankSettings, o *cap.Options) {
		o.DefaultGroupName, o.Subscriptions = s.Group, s.subscriptions()
		if s.NoMarkers {
			o.Storage = withoutMarkers{o.Storage.(*gormstore.Store)}
		}
	})
}

// serveInChild runs a bus until the process is killed or its parent exits.
func serveInChild(configure func(bankSettings, *cap.Options)) {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	var s bankSettings
	harness.Check(json.Unmarshal([]byte(os.Getenv(bankEnv)), &s))
	store, err := harness.OpenAny(s.Kind, s.DSN, 8)
	for ; err != nil; time.Sleep(100 * time.Millisecond) {
		store, err = harness.OpenAny(s.Kind, s.DSN, 8)
	}
	bus, err := cap.New(harness.Options(store, nil, harness.OpenRabbit(s.Broker, s.Version).Options, func(o *cap.Options) {
		o.FallbackWindow = 2 * time.Second
		configure(s, o)
	}))
	harness.Check(err)
	for bus.Start(context.Background()) != nil { // the network may be cut
		time.Sleep(100 * time.Millisecond)
	}
	harness.Println("started")
	select {}
}
