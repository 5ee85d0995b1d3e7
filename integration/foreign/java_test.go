package foreign

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/interopjson"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/kafka"
)

func TestJavaService(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	classPath := buildWarehouse(t)
	t.Run("Spring AMQP", func(t *testing.T) {
		t.Parallel()
		r := harness.NewRabbit(t)
		workWithWarehouse(t, r.Options, "-cp", classPath, "-Durl="+strings.TrimSuffix(r.URL, "/"), "-Dexchange="+r.Exchange,
			"-Dorders="+r.Queue("other"), "-Dcommands="+r.Queue("third"), "warehouse.SpringWarehouse")
	})
	t.Run("Kafka", func(t *testing.T) {
		t.Parallel()
		cfg := kafka.Config{Brokers: testenv.Kafka(t), Prefix: "java" + cap.NewID()[24:] + ".", Partitions: 1}
		tr := kafka.New(cfg)
		t.Cleanup(func() { harness.Must(t, tr.Close()) })
		onKafka := func(o *cap.Options) {
			o.Transport = tr
			o.OrderPerTopic = true
		}
		workWithWarehouse(t, onKafka, "-cp", classPath, "-Dbrokers="+cfg.Brokers, "-Dprefix="+cfg.Prefix, "warehouse.KafkaWarehouse")
	})
}

// buildWarehouse compiles a copy of the Maven project, and returns its class path.
func buildWarehouse(t *testing.T) string {
	t.Helper()
	testenv.Program(t, "javac")
	dir := t.TempDir()
	harness.Must(t, os.CopyFS(dir, os.DirFS("warehouse")))
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "mvn"), "--batch-mode", "--quiet", "compile", "dependency:copy-dependencies") //nolint:gosec // a fixed name
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("mvn: %v\n%s", err, out)
	}
	return filepath.Join(dir, "target", "classes") + string(filepath.ListSeparator) + filepath.Join(dir, "target", "dependency", "*")
}

func startJava(t *testing.T, args []string) {
	t.Helper()
	var output harness.LogBuffer
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "java"), append([]string{"-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"}, args...)...) //nolint:gosec // a fixed name
	cmd.Stdout, cmd.Stderr = &output, &output
	harness.Must(t, cmd.Start())
	t.Cleanup(func() {
		if _ = cmd.Wait(); t.Failed() { // the context has killed it
			t.Log(output.String())
		}
	})
}

type order struct {
	OrderID, Customer string
	Amount            json.Number
	PlacedAt          time.Time
}

type purchase struct {
	Declined bool
	Left     int // the lamps that are in stock after the reservation
}

func checkout(name string, timeout time.Duration) saga.Definition[purchase] {
	lamp := func(purchase) string { return "lamp" }
	return saga.Definition[purchase]{Name: name, Steps: []saga.Step[purchase]{
		{
			Name: "stock", Timeout: timeout,
			Action:     saga.Call("stock.reserve", lamp, func(p *purchase, left int) { p.Left = left }),
			Compensate: saga.Send("stock.release", lamp),
			Confirm:    saga.Send("stock.ship", lamp),
		},
		{Name: "payment", Action: saga.Send("payment.charge", func(p purchase) bool { return p.Declined })},
	}}
}

// workWithWarehouse runs a Go service beside the Java service, which has two lamps.
func workWithWarehouse(t *testing.T, broker func(*cap.Options), java ...string) {
	t.Helper()
	patient, hasty, group := checkout("patient", harness.Never), checkout("hasty", time.Millisecond), subscribe.Group("g")
	var orders, releases harness.Journal
	bus := harness.StartBus(t, memstore.New(memstore.Config{}), nil, broker,
		func(o *cap.Options) { o.Codec = interopjson.Codec{Names: interopjson.CamelCase} },
		harness.WithSubscriptions(patient.Coordinator(group), hasty.Coordinator(group),
			saga.Participant("payment.charge", func(_ context.Context, declined bool) error {
				if declined {
					return saga.Refuse("declined")
				}
				return nil
			}, group),
			harness.Subscribe("order.reversed", func(ctx context.Context, o order) error {
				return orders.Handle(ctx, o.OrderID+" "+o.Customer+" "+o.Amount.String()+" "+o.PlacedAt.UTC().Format(time.RFC3339Nano))
			}),
			harness.Subscribe("stock.release", func(ctx context.Context, m *cap.Message) error { return releases.Handle(ctx, string(m.Body)) })))
	start := func(d saga.Definition[purchase], id string, p purchase) {
		_, err := d.Start(t.Context(), bus, cap.NoTx, id, p)
		harness.Must(t, err)
	}
	await := func(d saga.Definition[purchase], id string, want saga.Status) (state saga.State[purchase]) {
		testwait.Eventually(t, "saga "+id+" is "+string(want), func() bool {
			var err error
			state, err = d.Get(t.Context(), bus, id)
			return err == nil && state.Status == want
		})
		return state
	}

	startJava(t, java)
	returned := order{"17", "Müller 李", "12345678901234567.89", time.Date(2026, 3, 4, 10, 20, 30, 123456789, time.FixedZone("", 3600))}
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.returned", returned, cap.WithKey("17")))
	orders.WaitFor(t, []string{"17-R Müller 李 -12345678901234567.89 2026-03-05T09:20:30.123456789Z"})

	for i, c := range []struct {
		declined bool
		status   saga.Status
		left     int
	}{{true, saga.Compensated, 1}, {false, saga.Completed, 1}, {false, saga.Completed, 0}, {false, saga.Compensated, -1}} {
		start(patient, strconv.Itoa(i), purchase{Declined: c.declined, Left: -1})
		if state := await(patient, strconv.Itoa(i), c.status); state.Data.Left != c.left {
			t.Fatalf("purchase %d leaves %d lamps, want %d: %+v", i, state.Data.Left, c.left, state)
		}
		if i == 0 { // neither a repeated compensation nor a saga past its deadline may change the stock
			releases.Wait(t, 1)
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "stock.release", json.RawMessage(releases.Entries()[0])))
			releases.Wait(t, 2)
			start(hasty, "late", purchase{Declined: true})
			await(hasty, "late", saga.Compensated)
		}
	}
}
