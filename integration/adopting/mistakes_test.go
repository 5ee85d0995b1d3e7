package adopting

import (
	"database/sql"
	"log/slog"
	"strings"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestForgottenRabbitMQSettingIsNamed(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	existing, own := r.declare("q"), r.name("own")
	queues := map[string]string{r.prefix + ".v1": existing}
	for setting, cfg := range map[string]rabbitmq.Config{
		"Config.Queues":          {Exchange: own, Queue: rabbitmq.AsIs},
		"AsIs":                   {Exchange: own, Queues: queues},
		"Config.Routes":          {Exchange: existing, Queue: rabbitmq.AsIs, Queues: queues},
		"Config.WatermillQueues": {AMQP: wmamqp.NewDurablePubSubConfig(r.url, wmamqp.GenerateQueueNameTopicName), Queues: queues},
	} {
		cfg.URL = r.url
		wantRefusal(t, harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)), subscribe.To(r.name("t"), new(harness.Journal).Handle, subscribe.Group(r.prefix))), setting)
	}
	transient := rabbitmq.FromWatermill(wmamqp.NewNonDurablePubSubConfig(r.url, wmamqp.GenerateQueueNameTopicName))
	if err := closing(t, rabbitmq.New(transient)).Validate(); err == nil || !strings.Contains(err.Error(), "WatermillQueues") {
		t.Errorf("Validate returned %v", err)
	}
}

func TestForgottenNATSSettingIsNamed(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	node, js := startNATS(t)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"t.>"}})
	harness.Must(t, err)
	for setting, cfg := range map[string]nats.Config{
		"Config.Stream":   {Subjects: []string{"t.>"}, Consumers: map[string]string{"g.v1": "old"}},
		"Config.Subjects": {Stream: "S"},
	} {
		cfg.URL = node.ClientURL()
		cfg.AllowLoss = true
		wantRefusal(t, harness.MemoryBus(t, closing(t, nats.New(cfg)), harness.Subscribe("t.a", new(harness.Journal).Handle)), setting)
	}
}

// entTx has the methods of ent's transaction without the feature sql/execquery.
type entTx struct{}

func (entTx) Commit() error   { return nil }
func (entTx) Rollback() error { return nil }

func TestForgottenEntFeatureIsNamed(t *testing.T) {
	t.Parallel()
	if _, err := harness.NewStore(t, "sqlite").Bind(entTx{}); err == nil || !strings.Contains(err.Error(), "sql/execquery") {
		t.Errorf("Bind returned %v", err)
	}
}

func TestStartWarnsOfASQLitePoolThatDoesNotWaitForTheLock(t *testing.T) {
	t.Parallel()
	const advised = "?_txlock=immediate&_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)"
	for _, c := range []struct {
		settings string
		conns    int
		warns    bool
	}{
		{"", 0, true},
		{"?_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)", 0, true},
		{"?_txlock=immediate", 0, true},
		{advised, 0, false},
		{"", 1, false},
	} {
		db, err := sql.Open("sqlite", "file:"+harness.SQLitePath(t)+c.settings)
		harness.Must(t, err)
		closing(t, db).SetMaxOpenConns(c.conns)
		store, err := sqlite.OpenDB(db, gormstore.Config{})
		harness.Must(t, err)
		var log harness.LogBuffer
		harness.StartBus(t, closing(t, store), memqueue.New(memqueue.Config{}), harness.WithLog(&log, slog.LevelWarn))
		if strings.Contains(log.String(), advised) != c.warns {
			t.Errorf("with %+v, the log is %q", c, log.String())
		}
	}
}
