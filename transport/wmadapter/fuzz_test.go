package wmadapter

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/capbus/gocap/transport"
)

// FuzzNames: a name has allowed characters alone and is not too long; one that is
// not cut identifies its topic, so that different topics have different names.
func FuzzNames(f *testing.F) {
	for _, s := range []string{"a", "orders.created", "a_b", "..", ".a.", "é", "a_2eb", "\x00", strings.Repeat("x", 300), "*", "#"} {
		f.Add(s)
	}
	const limit = 60
	names := Names("-.", limit)
	f.Fuzz(func(t *testing.T, topic string) {
		name := names(topic)
		if len(name) > limit || name != names(topic) {
			t.Fatalf("%q is %q", topic, name)
		}
		for word := range strings.SplitSeq(name, ".") {
			if word == "" && name != "" {
				t.Fatalf("%q is %q: there is an empty word", topic, name)
			}
		}
		if strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._") != "" {
			t.Fatalf("%q is %q", topic, name)
		}
		if full := escape(topic, "-."); len(full) <= limit {
			if got := unescape(t, name); got != topic {
				t.Fatalf("%q is %q, which is that of %q", topic, name, got)
			}
		} else if !strings.Contains(name, "__") {
			t.Fatalf("%q is cut to %q without a hash", topic, name)
		}
	})
}

func unescape(t *testing.T, name string) string {
	t.Helper()
	var b strings.Builder
	for i := 0; i < len(name); i++ {
		if name[i] != '_' {
			b.WriteByte(name[i])
			continue
		}
		c, err := hex.DecodeString(name[i+1 : i+3])
		if err != nil {
			t.Fatal(err)
		}
		b.Write(c)
		i += 2
	}
	return b.String()
}

// FuzzWire: what is sent comes back as it was, and shares nothing with it.
func FuzzWire(f *testing.F) {
	f.Add("id", "orders.created", "k", "v", []byte("{}"))
	f.Add("", "", "cap-msg-id", "other", []byte(nil))
	f.Add("id", "#", "cap-msg-name", "t", []byte("\xff"))
	f.Fuzz(func(t *testing.T, id, topic, key, value string, body []byte) {
		m := &transport.Message{ID: id, Topic: topic, Headers: map[string]string{key: value}, Body: body}
		wm := outgoing(m)
		back := incoming(wm, topic)
		if !bytes.Equal(back.Body, body) || back.Body == nil || !utf8.ValidString(back.ID) && utf8.ValidString(id) && utf8.ValidString(value) {
			t.Fatalf("came back as %+v", back)
		}
		if key == transport.HeaderID || key == transport.HeaderTopic {
			return // it says another one
		}
		if back.ID != id || back.Topic != topic || back.Headers[key] != value {
			t.Fatalf("%+v came back as %+v", m, back)
		}
		if len(body) > 0 {
			wm.Payload[0]++
			if body[0] == wm.Payload[0] {
				t.Fatal("it is the same memory")
			}
		}
	})
}
