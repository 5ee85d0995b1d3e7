package security

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
	"github.com/capbus/gocap/transport/wmadapter"
)

// limitCase is a message at a limit, or behind it.
type limitCase struct {
	name     string
	topic    string
	pattern  string // of its subscription, if that cannot be the topic
	body     []byte
	opts     []cap.PublishOption
	wantText []string // the error has; none: it is taken

	header, value string // it arrives with
}

// texts are what a name can be; says is about one that is too long.
func texts(what string, wantText string, of func(text string) limitCase) (all []limitCase) {
	for name, c := range map[string]struct {
		text     string
		wantText []string
	}{
		"longest":         {strings.Repeat("x", 255), nil},
		"longest, wide":   {strings.Repeat("世", 85), nil},
		"one byte more":   {strings.Repeat("x", 256), []string{"256 bytes", wantText}},
		"wide, too long":  {strings.Repeat("世", 86), []string{"258 bytes", wantText}},
		"controls":        {"a\x01\t\n\r\x7f\u0085b", nil},
		"NUL":             {"a\x00b", []string{"UTF-8 without NUL"}},
		"no UTF-8":        {"a\xffb", []string{"UTF-8 without NUL"}},
		"cut in a rune":   {"a\xe4\xb8", []string{"UTF-8 without NUL"}},
		"a surrogate":     {"a\xed\xa0\x80", []string{"UTF-8 without NUL"}},
		"of outer spaces": {" " + what + " ", nil},
	} {
		l := of(c.text)
		l.name, l.wantText = what+": "+name, c.wantText
		all = append(all, l)
	}
	return all
}

const (
	limitBody    = 100_000
	limitHeaders = 20
	limitBytes   = 8192
)

func limitCases() []limitCase {
	headers := func(n int) (opts []cap.PublishOption) {
		for i := range n {
			opts = append(opts, cap.WithHeader(fmt.Sprint("h", i), "v"))
		}
		return opts
	}
	all := texts("topic", "at most 255", func(text string) limitCase {
		if strings.TrimSpace(text) != text {
			return limitCase{topic: text + ".spaced." + text, pattern: "*.spaced.*"}
		}
		return limitCase{topic: text}
	})
	all = append(all, texts("key", "1 to 255", func(text string) limitCase {
		return limitCase{topic: "t", opts: []cap.PublishOption{cap.WithKey(text)}, header: transport.HeaderKey, value: text}
	})...)
	all = append(all, texts("header name", "1 to 255", func(text string) limitCase {
		return limitCase{topic: "t", opts: []cap.PublishOption{cap.WithHeader(text, "v")}, header: text, value: "v"}
	})...)
	for _, c := range texts("header value", "", func(text string) limitCase {
		return limitCase{topic: "t", opts: []cap.PublishOption{cap.WithHeader("h", text)}, header: "h", value: text}
	}) {
		if len(c.wantText) < 2 { // it has no limit of its own
			all = append(all, c)
		}
	}
	return append(
		all,
		limitCase{name: "empty topic", topic: "", wantText: []string{"topic is empty", "product.deleted"}},
		limitCase{name: "wildcard", topic: "t.*", wantText: []string{"only subscriptions"}},
		limitCase{name: "empty key", topic: "t", opts: []cap.PublishOption{cap.WithKey("")}, wantText: []string{"0 bytes", "1 to 255"}},
		limitCase{name: "empty header name", topic: "t", opts: []cap.PublishOption{cap.WithHeader("", "v")}, wantText: []string{"0 bytes", "1 to 255"}},
		limitCase{name: "empty header value", topic: "t", opts: []cap.PublishOption{cap.WithHeader("h", "")}},
		limitCase{name: "id that is none", topic: "t", opts: []cap.PublishOption{cap.WithID("7")}, wantText: []string{"UUID", "cap.NewID"}},
		limitCase{name: "id in capitals", topic: "t", opts: []cap.PublishOption{cap.WithID(strings.ToUpper(cap.NewID()))}},
		limitCase{name: "reply topic too long", topic: "t", opts: []cap.PublishOption{cap.WithReplyTo(strings.Repeat("x", 256))}, wantText: []string{"256 bytes", "at most 255"}},
		limitCase{name: "maximum headers", topic: "t", opts: headers(limitHeaders)},
		limitCase{name: "a header more", topic: "t", opts: headers(limitHeaders + 1), wantText: []string{"22 headers", "Options.MaxHeaders"}},
		// The framework's own have some 200 bytes, of which the time is not of one length.
		limitCase{name: "many bytes of headers", topic: "t", opts: []cap.PublishOption{cap.WithHeader("h", strings.Repeat("v", limitBytes-300))}},
		limitCase{name: "more bytes of headers", topic: "t", opts: []cap.PublishOption{cap.WithHeader("h", strings.Repeat("v", limitBytes))}, wantText: []string{"Options.MaxHeaderBytes"}},
		limitCase{name: "largest body", topic: "t", body: make([]byte, limitBody)},
		limitCase{name: "a byte more", topic: "t", body: make([]byte, limitBody+1), wantText: []string{"100001 bytes", "Options.MaxBodySize"}},
		limitCase{name: "due in a year of five digits", topic: "t", opts: []cap.PublishOption{cap.WithDueAt(time.Date(300_000, 1, 1, 0, 0, 0, 0, time.UTC))}, wantText: []string{"9999"}},
		limitCase{name: "due before 1970", topic: "t", opts: []cap.PublishOption{cap.WithDueAt(time.Unix(-1<<55, 0))}},
	)
}

// seenOf are what handlers got, by the header "case".
type seenOf struct {
	mu   sync.Mutex
	msgs map[string][]*cap.Message
}

func (s *seenOf) handle(_ context.Context, m *cap.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.msgs == nil {
		s.msgs = map[string][]*cap.Message{}
	}
	s.msgs[m.Headers["case"]] = append(s.msgs[m.Headers["case"]], m)
	return nil
}

func (s *seenOf) of(name string) []*cap.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.msgs[name]
}

// TestLimitsOfPublish: on every storage and transport alike, what is too long,
// empty or no text is refused with an error that says the limit, before any SQL, so
// that the transaction goes on; what is just within the limits arrives, whole.
func TestLimitsOfPublish(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, site := range limitSites() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			publishLimits(t, site(t))
		})
	}
}

func publishLimits(t *testing.T, p limitSite) {
	t.Helper()
	var seen seenOf
	var subs []subscribe.Subscription
	known := map[string]bool{}
	var site cap.Options
	p.change(&site)
	cases := slices.DeleteFunc(limitCases(), func(c limitCase) bool { return c.pattern != "" && !site.Transport.Traits().Wildcards })
	for _, c := range cases {
		if len(c.wantText) == 0 && !known[c.topic] {
			known[c.topic] = true
			subs = append(subs, harness.Subscribe(cmp.Or(c.pattern, c.topic), seen.handle))
		}
	}
	bus := harness.StartBus(t, p.store, nil, p.change, harness.WithSubscriptions(subs...), func(o *cap.Options) {
		o.MaxBodySize, o.MaxHeaders, o.MaxHeaderBytes = limitBody, limitHeaders+1, limitBytes
	})
	testwait.Eventually(t, "it receives", func() bool {
		h := bus.Health(t.Context())
		return len(h.Groups) == 1 && h.Groups[0].Receivers > 0
	})
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		for _, c := range cases {
			opts := append([]cap.PublishOption{cap.WithHeader("case", c.name), cap.WithCodec(transport.Bytes)}, c.opts...)
			err := bus.Publish(ctx, tx, c.topic, c.body, opts...)
			if (err == nil) != (len(c.wantText) == 0) {
				t.Errorf("%s: %v", c.name, err)
			}
			for _, words := range c.wantText {
				if err != nil && !strings.Contains(err.Error(), words) {
					t.Errorf("%s: %v, want %q in it", c.name, err, words)
				}
			}
		}
		return nil
	}))
	for _, c := range cases {
		if len(c.wantText) == 0 {
			testwait.Eventually(t, c.name+" is handled", func() bool { return len(seen.of(c.name)) > 0 })
		}
	}
	for _, c := range cases {
		got := seen.of(c.name)
		if len(c.wantText) > 0 && len(got) > 0 || len(got) > 1 {
			t.Errorf("%s: handled %d times", c.name, len(got))
		}
		if len(c.wantText) == 0 && len(got) > 0 {
			if m := got[0]; m.Topic != c.topic || len(m.Body) != len(c.body) || c.header != "" && m.Headers[c.header] != c.value {
				t.Errorf("%s: arrived as topic %q, %d bytes, headers %q", c.name, m.Topic, len(m.Body), m.Headers)
			}
		}
	}
}

// foreignCase is a message of a sender who keeps to no limit.
type foreignCase struct {
	name     string
	headers  map[string]string
	wantText string // part of its terminal error; "" if it is handled
}

// foreignCases have IDs, topics, keys and headers of any length and content. If
// routed, the routing key overrides an unknown topic header.
func foreignCases(routed bool) (all []foreignCase) {
	odd := map[string]string{
		"empty": "", "longest": strings.Repeat("x", 255), "one byte more": strings.Repeat("x", 256), "huge": strings.Repeat("世", 20_000),
		"controls": "\x01\n\r\x7f", "NUL": "a\x00b", "no UTF-8": "a\xff\xc3\x28",
	}
	for name, text := range odd {
		for _, header := range []string{transport.HeaderID, transport.HeaderKey, "h", transport.HeaderCorrelationID, transport.HeaderGroup} {
			all = append(all, foreignCase{header + ": " + name, map[string]string{header: text}, ""})
		}
		if len(text) <= 255 {
			all = append(all, foreignCase{"name of a header: " + name, map[string]string{text: "v"}, ""})
		}
	}
	for name, wantText := range map[string]string{
		"one byte more": "at most 255", "huge": "at most 255", "NUL": "without NUL",
		// A broker may know no such bytes: it is another topic then, without a subscription.
		"no UTF-8": "", "longest": "no subscription takes it", "controls": "no subscription takes it",
	} {
		if name == "no UTF-8" {
			wantText = "t" // either text has one
		}
		if routed {
			wantText = ""
		}
		all = append(all, foreignCase{"topic: " + name, map[string]string{transport.HeaderTopic: odd[name]}, wantText})
	}
	for name, wantText := range map[string]string{"one byte more": "at most 255", "huge": "at most 255", "NUL": "without NUL"} {
		all = append(all, foreignCase{"reply topic: " + name, map[string]string{transport.HeaderTopic: "ask", transport.HeaderReplyTo: odd[name]}, wantText})
	}
	return all
}

// TestLimitsOfForeignMessages: whatever its headers, a message is handled or fails
// permanently with one callback. It is not redelivered and blocks no other message.
func TestLimitsOfForeignMessages(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, site := range limitSites() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if p := site(t); p.foreign != nil {
				takeForeign(t, p, "handled")
			}
		})
	}
	t.Run("without an inbox", func(t *testing.T) {
		t.Parallel()
		r := harness.NewRabbit(t)
		p := throughBroker(t, r, harness.OpenSQLite(t, harness.SQLitePath(t)))
		p.ordered = false
		takeForeign(t, p, "third", subscribe.BrokerRetry(1, time.Second))
	})
}

func takeForeign(t *testing.T, p limitSite, group string, opts ...subscribe.Option) {
	t.Helper()
	var runs harness.Journal
	var log harness.LogBuffer
	var mu sync.Mutex
	failed := map[string][]cap.FailedInfo{}
	note := func(_ context.Context, m *cap.Message) error { runs.Add(string(m.Body)); return nil }
	opts = append(opts, subscribe.Group(group))
	answers := subscribe.Reply("ask", func(ctx context.Context, m *cap.Message) (int, error) { return 1, note(ctx, m) }, opts...)
	if p.ordered {
		opts = append(opts, subscribe.Ordered())
	}
	bus := harness.StartBus(t, p.store, nil, p.change, harness.WithSubscriptions(subscribe.To("t", note, opts...), answers), harness.WithLog(&log, slog.LevelWarn), func(o *cap.Options) {
		o.UnhandledAfter = 500 * time.Millisecond
		o.FailedThresholdCallback = func(_ context.Context, info cap.FailedInfo) {
			mu.Lock()
			defer mu.Unlock()
			failed[string(info.Message.Body)] = append(failed[string(info.Message.Body)], info)
		}
	})
	testwait.Eventually(t, "it receives", func() bool {
		h := bus.Health(t.Context())
		return len(h.Groups) == 1 && h.Groups[0].Receivers > 0
	})
	cases := foreignCases(p.routed)
	for _, c := range cases {
		topic := "t"
		if strings.HasPrefix(c.name, "reply") {
			topic = "ask"
		}
		p.foreign(&transport.Message{Topic: topic, Headers: c.headers, Body: []byte(c.name)})
	}
	p.foreign(&transport.Message{ID: "good", Topic: "t", Headers: map[string]string{}, Body: []byte("good")})
	reported := func(name string) []cap.FailedInfo {
		mu.Lock()
		defer mu.Unlock()
		return failed[name]
	}
	testwait.Eventually(t, "what comes behind is handled", func() bool { return runs.Count("good") == 1 })
	for _, c := range cases {
		testwait.Eventually(t, c.name+" has an end", func() bool { return runs.Count(c.name)+len(reported(c.name)) > 0 })
	}
	for _, c := range cases {
		infos := reported(c.name)
		switch {
		case c.wantText == "" && (runs.Count(c.name) != 1 || len(infos) > 0):
			t.Errorf("%s: handled %d times, failed %+v", c.name, runs.Count(c.name), infos)
		case c.wantText != "" && (runs.Count(c.name) > 0 || len(infos) != 1):
			t.Errorf("%s: handled %d times, failed %d times", c.name, runs.Count(c.name), len(infos))
		case c.wantText != "" && (infos[0].Attempts > 1 || !strings.Contains(infos[0].LastError, c.wantText) || len(infos[0].LastError) > 1000):
			t.Errorf("%s: after %d attempts: %.1000s; want %q", c.name, infos[0].Attempts, infos[0].LastError, c.wantText)
		}
	}
	if n := strings.Count(log.String(), "\n"); n > 2*len(cases) {
		t.Errorf("%d log lines for %d messages", n, len(cases))
	}
}

// limitSite is a storage and a transport.
type limitSite struct {
	store  storage.Storage
	change func(*cap.Options)
	// foreign lets a message in as another program would, with what its broker can
	// carry; nil: the broker has no other way in.
	foreign func(m *transport.Message)
	ordered bool // the transport has Traits.SingleActive
	routed  bool // the broker knows the topic, whatever the headers say
}

// limitSites have each storage and each transport at least once.
func limitSites() map[string]func(t *testing.T) limitSite {
	return map[string]func(t *testing.T) limitSite{
		"memory, memqueue":        func(t *testing.T) limitSite { t.Helper(); return onQueue(memstore.New(memstore.Config{})) },
		"sqlite, memqueue":        func(t *testing.T) limitSite { t.Helper(); return onQueue(harness.OpenSQLite(t, harness.SQLitePath(t))) },
		"postgres, rabbitmq":      func(t *testing.T) limitSite { t.Helper(); return onBroker(t, harness.NewStore(t, "postgres")) },
		"mariadb, rabbitmq":       func(t *testing.T) limitSite { t.Helper(); return onBroker(t, harness.NewStore(t, "mariadb")) },
		"mariadb, memqueue":       func(t *testing.T) limitSite { t.Helper(); return onQueue(harness.NewStore(t, "mariadb")) },
		"postgres, memqueue":      func(t *testing.T) limitSite { t.Helper(); return onQueue(harness.NewStore(t, "postgres")) },
		"sqlite, queue, postgres": func(t *testing.T) limitSite { t.Helper(); return onTable(t, pgqueue.Driver(), harness.NewPostgres(t)) },
		"sqlite, queue, mariadb": func(t *testing.T) limitSite {
			t.Helper()
			return onTable(t, mysqlqueue.Driver(), harness.NewMariaDB(t).FormatDSN())
		},
		"postgres, watermill": func(t *testing.T) limitSite { t.Helper(); return onWatermill(t, harness.NewStore(t, "postgres")) },
	}
}

func onQueue(store storage.Storage) limitSite {
	q := memqueue.New(memqueue.Config{})
	return limitSite{store, harness.WithQueue(q), func(m *transport.Message) {
		if id := m.Headers[transport.HeaderID]; id != "" {
			m.ID = id
		}
		if topic := m.Headers[transport.HeaderTopic]; topic != "" {
			m.Topic = topic
		}
		if err := q.InjectTo("handled.v1", m); err != nil {
			panic(err)
		}
	}, true, false}
}

func onBroker(t *testing.T, store storage.Storage) limitSite {
	t.Helper()
	return throughBroker(t, harness.NewRabbit(t), store)
}

func throughBroker(t *testing.T, r *harness.Rabbit, store storage.Storage) limitSite {
	t.Helper()
	return limitSite{store, r.Options, func(m *transport.Message) {
		headers := amqp091.Table{}
		for k, v := range m.Headers {
			headers[k] = v
		}
		r.WithChannel(t, func(ch *amqp091.Channel) {
			r.Put(t, ch, m.Topic, amqp091.Publishing{Headers: headers, Body: m.Body})
		})
	}, true, true}
}

func onTable(t *testing.T, driver sqlqueue.Driver, dsn string) limitSite {
	t.Helper()
	q := sqlqueue.New(sqlqueue.Config{Driver: driver, DSN: dsn})
	t.Cleanup(func() { harness.Must(t, q.Close()) })
	return limitSite{harness.OpenSQLite(t, harness.SQLitePath(t)), func(o *cap.Options) { o.Transport = q }, nil, true, false}
}

func onWatermill(t *testing.T, store storage.Storage) limitSite {
	t.Helper()
	ch := gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 100}, nil)
	t.Cleanup(func() { harness.Must(t, ch.Close()) })
	tr := wmadapter.New(wmadapter.Config{
		Publisher: ch, NoQueue: true,
		Subscriber: wmadapter.Shared(ch),
	})
	t.Cleanup(func() { harness.Must(t, tr.Close()) })
	return limitSite{store, func(o *cap.Options) { o.Transport = tr }, func(m *transport.Message) {
		wm := message.NewMessage(m.ID, m.Body)
		maps.Copy(wm.Metadata, m.Headers)
		harness.Must(t, ch.Publish("t", wm))
	}, false, false}
}
