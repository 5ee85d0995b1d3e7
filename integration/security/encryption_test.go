package security

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

const diagnosis, testKey = "acute-myocardial-infarction", "thirty-two bytes, and not random"

func testCipher(t *testing.T) encryption.Cipher {
	t.Helper()
	keys, err := encryption.NewKeyRing("k1", map[string][]byte{"k1": []byte(testKey)})
	harness.Must(t, err)
	return encryption.New(encryption.Config{Keys: keys, Mode: encryption.RefusePlaintext})
}

func TestJavaOpensAnEnvelope(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	testenv.Program(t, "javac")
	m := &cap.Message{ID: cap.NewID(), Headers: map[string]string{"tenant": "acme"}, Body: []byte(diagnosis)}
	body, err := testCipher(t).Seal(t.Context(), m, "tenant")
	harness.Must(t, err)
	//nolint:gosec // a fixed program
	out, err := exec.CommandContext(t.Context(), testenv.Program(t, "java"), "testdata/OpenEnvelope.java", hex.EncodeToString([]byte(testKey)), m.ID, hex.EncodeToString(body)).Output()
	if string(out) != "k1 tenant=acme "+diagnosis {
		t.Errorf("Java prints %q: %v", out, err)
	}
}

// TestEncryptionLeavesNoPlaintext also runs without encryption, which shows that the dumps would reveal it.
func TestEncryptionLeavesNoPlaintext(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []string{"postgres", harness.MongoDB} {
		for _, cipher := range []encryption.Cipher{testCipher(t), {}} {
			t.Run(fmt.Sprint(kind, "/encrypts=", cipher.Encrypts()), func(t *testing.T) {
				t.Parallel()
				var log harness.LogBuffer
				dsn, rabbit := harness.NewDSN(t, kind), harness.NewRabbit(t)
				harness.Must(t, rabbit.ForVersion(rabbit.Version).(transport.Declarer).Declare(t.Context(), transport.Source{Group: rabbit.Queue("other"), Topics: []string{"#"}}))
				useEveryFeature(t, harness.OpenAnyStore(t, kind, dsn, 8), rabbit.Options, harness.WithLog(&log, slog.LevelDebug), func(o *cap.Options) { o.Encryption = cipher })

				dumps := dumpTables(t, kind, dsn)
				dumps["log"], dumps["broker"] = log.String(), dumpQueue(t, rabbit)
				var readable, want []string
				for name, dump := range dumps {
					if reveals(dump, diagnosis) || reveals(dump, testKey) {
						readable = append(readable, name)
					}
				}
				if !cipher.Encrypts() {
					want = []string{"broker", "cap_published", "cap_received", "cap_sagas"}
				}
				harness.SameElements(t, readable, want)
			})
		}
	}
}

// reveals looks for a text, also in base64 at any offset, and for both in hex.
func reveals(dump, text string) bool {
	forms := []string{text}
	for offset := range 3 {
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(text[offset:offset+18])))
	}
	return slices.ContainsFunc(forms, func(form string) bool {
		return strings.Contains(dump, form) || strings.Contains(dump, hex.EncodeToString([]byte(form)))
	})
}

// useEveryFeature passes the diagnosis through each, and leaves a saga and a timer unfinished.
func useEveryFeature(t *testing.T, store harness.Store, options ...func(*cap.Options)) {
	t.Helper()
	var seen harness.Journal
	as := func(feature string) func(context.Context, string) error {
		return func(ctx context.Context, text string) error {
			if text != diagnosis {
				t.Errorf("%s has got %q", feature, text)
			}
			return seen.Handle(ctx, feature)
		}
	}
	same, echo := func(text string) string { return text }, func(_ context.Context, text string) (string, error) { return text, nil }
	def := saga.Definition[string]{Name: "treatment", Steps: []saga.Step[string]{
		{Name: "examine", Action: saga.Call("examine", same, func(data *string, result string) { *data = result }), Compensate: saga.Send("undo", same)},
		{Name: "consent", Action: saga.Await[string, string](nil), Timeout: time.Hour},
		{Name: "treat", Action: saga.Send("treat", same), Compensate: saga.Send("undo", same)},
		{Name: "discharge", Action: saga.Await[string, string](nil), Timeout: time.Hour},
	}}
	bus := harness.StartBus(t, store, nil, append(options, harness.WithSubscriptions(
		def.Coordinator(), saga.ParticipantWithResult("examine", echo), saga.Participant("treat", as("saga")),
		subscribe.Reply("ask", echo), subscribe.Replies("answer"), subscribe.To("ask", as("broadcast"), subscribe.Broadcast(func(context.Context) {})),
		subscribe.To("timer", as("timer")), subscribe.To("schedule", as("schedule")),
		subscribe.ToBatch("batch", func(ctx context.Context, texts []string) error { return as("batch")(ctx, texts[0]) }),
		subscribe.To("failing", func(ctx context.Context, text string) error {
			return errors.Join(as("attempt")(ctx, text), harness.ErrRollback)
		}, subscribe.FailedRetryCount(2)),
	), func(o *cap.Options) {
		o.DefaultGroupName, o.TenantHeader, o.Timers = "g", "tenant", true
		o.Schedules = []cap.Schedule{{Name: "report", Every: time.Second, Topic: "schedule", Payload: diagnosis}}
		o.FailedThresholdCallback = func(ctx context.Context, f cap.FailedInfo) {
			_ = as("callback")(ctx, strings.Trim(string(f.Message.Body), `"`))
		}
	})...)

	ctx, id := cap.ContextWithTenant(t.Context(), "acme"), cap.NewID()
	message := func(topic string, opts ...cap.PublishOption) cap.Outgoing {
		return cap.Outgoing{Topic: topic, Msg: diagnosis, Opts: opts}
	}
	harness.Must(t, bus.PublishMany(ctx, cap.NoTx, message("ask", cap.WithID(id), cap.WithReplyTo("answer")), message("batch"), message("batch"), message("failing"),
		message("timer", cap.WithTimer("now")), message("timer", cap.WithTimer("later"), cap.WithDelay(time.Hour))))
	_, err := def.Start(ctx, bus, cap.NoTx, "17", diagnosis)
	harness.Must(t, errors.Join(err, def.Signal(ctx, bus, cap.NoTx, "17", "consent", diagnosis)))
	seen.WaitFor(t, []string{"saga", "broadcast", "timer", "schedule", "batch", "callback"})
	reply, err := cap.WaitReply[string](ctx, bus, "answer", id)
	harness.Must(t, errors.Join(err, as("reply")(ctx, reply)))

	op, err := operator.New(store, operator.Config{}) // it has no key
	harness.Must(t, err)
	testwait.Eventually(t, "the retry and the replay are handled", func() bool {
		_, err := op.RequeueMatching(ctx, operator.Filter{Box: operator.Received, Topic: "failing", States: []operator.State{operator.Failed}}, operator.Bulk{})
		harness.Must(t, err)
		_, err = op.RequeueMatching(ctx, operator.Filter{Box: operator.Received, Topic: "timer", States: []operator.State{operator.Succeeded}}, operator.Bulk{})
		harness.Must(t, err)
		return seen.Count("attempt") > 2 && seen.Count("timer") > 1
	})
	harness.Stop(t, bus)
	found, err := operator.Services{op}.Search(ctx, operator.Search{Text: diagnosis})
	if encrypts := bus.Options().Encryption.Encrypts(); err != nil || (found.Encrypted >= 20) != encrypts || (len(found.Messages) == 0) != encrypts {
		t.Errorf("the search has %d matches and %d encrypted bodies: %v", len(found.Messages), found.Encrypted, err)
	}
}

func dumpTables(t *testing.T, kind, dsn string) map[string]string {
	t.Helper()
	dumps := map[string]string{}
	if kind != harness.MongoDB {
		db := harness.OpenStore(t, kind, dsn, 4).DB()
		for _, table := range harness.Strings(t, db, "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()") {
			dumps[table] = strings.Join(harness.Strings(t, db, "SELECT r::text FROM "+table+" r"), "\n")
		}
		return dumps
	}
	db := harness.MongoDatabase(t, dsn)
	names, err := db.ListCollectionNames(t.Context(), bson.M{})
	harness.Must(t, err)
	for _, name := range names {
		cursor, err := db.Collection(name).Find(t.Context(), bson.M{})
		harness.Must(t, err)
		for cursor.Next(t.Context()) {
			dumps[name] += string(cursor.Current)
		}
		harness.Must(t, cursor.Err())
	}
	return dumps
}

func dumpQueue(t *testing.T, rabbit *harness.Rabbit) (dump string) {
	t.Helper()
	rabbit.WithChannel(t, func(ch *amqp091.Channel) {
		for {
			d, ok, err := ch.Get(rabbit.Queue("other"), true)
			if harness.Must(t, err); !ok {
				return
			}
			dump += fmt.Sprintf("%s %s\n", d.Headers, d.Body)
		}
	})
	return dump
}
