package rabbitmq

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/big"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// maker makes header values of every AMQP type out of bytes.
type maker struct{ rest []byte }

func (m *maker) byte() byte {
	if len(m.rest) == 0 {
		return 0
	}
	b := m.rest[0]
	m.rest = m.rest[1:]
	return b
}

func (m *maker) text() string {
	n := min(int(m.byte()%32), len(m.rest))
	s := string(m.rest[:n])
	m.rest = m.rest[n:]
	return s
}

func (m *maker) number() int64 {
	var b [8]byte
	for i := range b[:m.byte()%9] {
		b[i] = m.byte()
	}
	return int64(binary.LittleEndian.Uint64(b[:])) //nolint:gosec // any bits do
}

func (m *maker) table(depth int) amqp091.Table {
	t := amqp091.Table{}
	for range m.byte() % 6 {
		t[m.text()] = m.value(depth)
	}
	return t
}

func (m *maker) value(depth int) any {
	n := m.number()
	scalars := []any{
		nil, n&1 == 1, byte(n), int8(n), int16(n), int32(n), n, int(n), //nolint:gosec // any bits do
		math.Float32frombits(uint32(n)), math.Float64frombits(uint64(n)), time.Unix(n%1e12, 0), //nolint:gosec // any bits do
		amqp091.Decimal{Scale: uint8(n), Value: int32(n >> 8)}, //nolint:gosec // any bits do
	}
	switch k := int(m.byte()) % (len(scalars) + 5); {
	case k < len(scalars):
		return scalars[k]
	case k == len(scalars) || depth == 0:
		return m.text()
	case k == len(scalars)+1:
		return []byte(m.text())
	case k == len(scalars)+2:
		return m.table(depth - 1)
	}
	var l []any
	for range m.byte() % 6 {
		l = append(l, m.value(depth-1))
	}
	return l
}

// FuzzHeaders: headers of every type are converted to text, none is left out, and what
// is ours alone goes with them through a retry.
func FuzzHeaders(f *testing.F) {
	for _, seed := range []string{"", "\x05\x01a\x08\xff\xff\xff\xff\xff\xff\xff\xff\x09", "\x05\x07x-death\x00\x10\x05\x00\x0f", "\x03\x02\xff\xfe\x01\x01\x0c\x05hello"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		table := (&maker{b}).table(4)
		d := amqp091.Delivery{Headers: table, Body: b, MessageId: string(b[:min(len(b), 20)]), RoutingKey: "q", Exchange: "e"}
		msg := Config{}.withDefaults().forVersion("v1").incoming("q", d)
		for k, v := range msg.Headers {
			if !utf8.ValidString(k) || !utf8.ValidString(v) {
				t.Fatalf("header %q: %q", k, v)
			}
		}
		for k, v := range table {
			if _, ok := msg.Headers[validText(k)]; !ok {
				t.Fatalf("header %q is gone", k)
			}
			if s, ok := v.(string); ok && utf8.ValidString(s) && utf8.ValidString(k) && s != "" && msg.Headers[k] != s {
				t.Fatalf("header %q is %q, was %q", k, msg.Headers[k], s)
			}
		}
		if !utf8.ValidString(msg.ID) || !bytes.Equal(msg.Body, b) {
			t.Fatalf("id %q, body %q", msg.ID, msg.Body)
		}
		for k := range withoutDeaths(table) {
			if strings.HasPrefix(k, "x-death") && k == headerDeaths || strings.HasPrefix(k, headerParkPrefix) {
				t.Fatalf("%q is left", k)
			}
		}
		least, err := tableBytes(table)
		if err == nil && least < 4+len(table) {
			t.Fatalf("%d bytes", least)
		}
	})
}

// FuzzDeaths: attempts are counted from what the broker wrote, whatever stands
// there: never less than none, and never more than a number can be.
func FuzzDeaths(f *testing.F) {
	f.Add("q", "rejected", int64(2), "q", "expired", int64(5), "topic")
	f.Add("q", "rejected", int64(-7), "q", "rejected", int64(1), "")
	f.Add("q", "rejected", int64(math.MaxInt64), "q", "rejected", int64(math.MaxInt64), "t")
	f.Fuzz(func(t *testing.T, q1, r1 string, n1 int64, q2, r2 string, n2 int64, key string) {
		entry := func(q, r string, n int64) amqp091.Table {
			return amqp091.Table{"queue": q, "reason": r, "count": n, "routing-keys": []any{key + q}}
		}
		h := amqp091.Table{headerDeaths: []any{entry(q1, r1, n1), "noise", nil, entry(q2, r2, n2), amqp091.Table{}}}
		want := new(big.Int)
		for _, e := range []struct {
			q, r string
			n    int64
		}{{q1, r1, n1}, {q2, r2, n2}} {
			if e.q == "q" && e.r == "rejected" && e.n > 0 {
				want.Add(want, big.NewInt(e.n))
			}
		}
		if limit := big.NewInt(math.MaxInt32); want.Cmp(limit) > 0 {
			want = limit
		}
		if got := failures(h, "q"); want.Cmp(big.NewInt(int64(got))) != 0 {
			t.Errorf("%d failures, want %s", got, want)
		}
		switch _, got := firstRoute(h, "q"); {
		case key == "": // addressed straight to the queue
		case q1 == "q" && got != key+q1, q1 != "q" && q2 == "q" && got != key+q2:
			t.Errorf("first key %q", got)
		}
		if _, ok := withoutDeaths(h)[headerDeaths]; ok {
			t.Error("the deaths are left")
		}
	})
}

// FuzzDecimal: a decimal is converted exactly.
func FuzzDecimal(f *testing.F) {
	f.Add(uint8(0), int32(0))
	f.Add(uint8(2), int32(-5))
	f.Add(uint8(255), int32(math.MinInt32))
	f.Fuzz(func(t *testing.T, scale uint8, value int32) {
		s := decimal(amqp091.Decimal{Scale: scale, Value: value})
		got, ok := new(big.Rat).SetString(s)
		want := new(big.Rat).SetFrac(big.NewInt(int64(value)), new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil))
		if !ok || got.Cmp(want) != 0 {
			t.Errorf("%d with scale %d is %q", value, scale, s)
		}
	})
}

// FuzzOutgoing: what is sent is read as it was, and what the broker would answer
// by closing the connection is refused before.
func FuzzOutgoing(f *testing.F) {
	f.Add("id", "orders.created", "tenant", "blue", []byte("{}"))
	f.Add("", "a", "", "", []byte(nil))
	f.Add(strings.Repeat("i", 256), "t", "k", "v", []byte("x"))
	f.Add("id", strings.Repeat("t", 256), strings.Repeat("k", 256), strings.Repeat("v", 200_000), []byte("x"))
	c := Config{MaxMessageBytes: 1000}.withDefaults().forVersion("v1")
	const frame = 128 << 10
	f.Fuzz(func(t *testing.T, id, topic, key, value string, body []byte) {
		m := &transport.Message{ID: id, Topic: topic, Headers: map[string]string{key: value}, Body: body}
		given := maps.Clone(m.Headers)
		o := c.outgoing(m, frame)
		if !maps.Equal(given, m.Headers) {
			t.Fatal("the message was changed")
		}
		if o.done {
			if o.err == nil {
				t.Fatal("answered with nothing")
			}
			return
		}
		// As amqp091 writes it: a size, and for each a name with its length, a kind,
		// and a long string with its own.
		size := 14 + 4
		for k, v := range o.pub.Headers {
			if len(k) > 255 {
				t.Fatalf("header name of %d bytes", len(k))
			}
			size += 1 + len(k) + 1 + 4 + len(v.(string))
		}
		if size += 1 + len(o.pub.MessageId) + 1; size > frame || len(o.pub.MessageId) > 255 || len(o.key) > 255 || len(body) > 1000 {
			t.Fatalf("frame of %d bytes, id %d, key %d, body %d", size, len(o.pub.MessageId), len(o.key), len(body))
		}
		back := c.incoming("q", amqp091.Delivery{
			Headers: o.pub.Headers, Body: o.pub.Body, MessageId: o.pub.MessageId, RoutingKey: o.key, Exchange: o.exchange,
		})
		if !utf8.ValidString(id) || !utf8.ValidString(key) || !utf8.ValidString(value) || key == transport.HeaderID || key == transport.HeaderTopic {
			return
		}
		if back.Topic != topic || id != "" && back.ID != id || !bytes.Equal(back.Body, body) || back.Headers[key] != value {
			t.Fatalf("came back as %+v", back)
		}
	})
}

// FuzzURL: an address that cannot be used is refused, and no text of ours shows
// the password.
func FuzzURL(f *testing.F) {
	for _, s := range []string{"amqp://u:%s@h:1/v", "amqp://u:%s", "u:%s@h", "amqp://u:%s@h:port/%%zz", "amqp://u:%s@[::1/v", "://%s", "amqps://h/?x=%s", "%s"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, pattern string) {
		const secret = "geheim31337"
		url := strings.Replace(pattern, "%s", secret, 1)
		if strings.Contains(pattern, "31337") || !hasPassword(url, secret) {
			return // it says that it is a host, or a virtual host
		}
		c := Config{URL: url}
		for _, s := range []string{fmt.Sprint(c.validate()), fmt.Sprint(c), fmt.Sprintf("%+v %#v", c, c), fmt.Sprint(New(c)), New(c).Traits().Destination} {
			if strings.Contains(s, "31337") {
				t.Fatalf("%q: %s", url, s)
			}
		}
	})
}

// hasPassword reports whether the secret is no other part of an address that can
// be read.
func hasPassword(url, secret string) bool {
	u, err := amqp091.ParseURI(url)
	return err != nil || !strings.Contains(u.Host+u.Vhost+u.Username, secret)
}
