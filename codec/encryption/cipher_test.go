package encryption

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/transport"
)

// The test vector of docs/wire-format.md.
const (
	vectorKey       = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
	vectorID        = "01890a5d-ac96-774b-bcce-b302099a8057"
	vectorPlaintext = `{"cents":1200}`
	vectorEnvelope  = "ff25676f6361700100026b31000674656e616e74000461636d65a0a1a2a3a4a5a6a7a8a9aaab9d3a1f482bbf719d5854b5e33707cb001de3de89d971da880f0c73663c4d"
)

func unhex(text string) []byte {
	b, _ := hex.DecodeString(text)
	return b
}

func ring(tb testing.TB, current string) KeySource {
	tb.Helper()
	keys, err := NewKeyRing(current, map[string][]byte{"k1": unhex(vectorKey), "k2": bytes.Repeat([]byte("z"), KeySize)})
	if err != nil {
		tb.Fatal(err)
	}
	return keys
}

func TestVectorOpensAfterARotation(t *testing.T) {
	t.Parallel()
	m := &transport.Message{ID: vectorID, Headers: map[string]string{"tenant": "acme"}, Body: unhex(vectorEnvelope)}
	c := New(Config{Keys: ring(t, "k2")})
	for _, header := range []string{"tenant", "", "customer"} {
		if got, err := c.Open(t.Context(), m, header); string(got) != vectorPlaintext {
			t.Errorf("with the header %q: %q, %v", header, got, err)
		}
	}
	if manual, err := os.ReadFile("../../docs/wire-format.md"); !bytes.Contains(manual, []byte(vectorEnvelope)) {
		t.Errorf("the manual lacks the test vector: %v", err)
	}
}

func FuzzEnvelope(f *testing.F) {
	vector, c := unhex(vectorEnvelope), New(Config{Keys: ring(f, "k1")})
	for i := range vector {
		changed := bytes.Clone(vector)
		changed[i] ^= 1
		f.Add(changed)
		f.Add(vector[:i])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		m := &transport.Message{ID: vectorID, Body: body}
		if got, err := c.Open(t.Context(), m, ""); err == nil && envelope.Is(body) && !bytes.Equal(body, vector) {
			t.Fatalf("a changed envelope has opened as %q", got)
		}
		if h, err := envelope.Parse(body); err == nil && !bytes.Equal(h.Append(nil), body[:h.Size()]) {
			t.Fatalf("the header %+v is encoded differently", h)
		}
		sealed, err := c.Seal(t.Context(), m, "")
		again, _ := c.Seal(t.Context(), m, "")
		if err != nil || bytes.Equal(sealed, again) || envelope.KeyID(sealed) != "k1" {
			t.Fatalf("sealed as %x and %x: %v", sealed, again, err)
		}
		if own, _ := json.Marshal(sealed); envelope.KeyID(own) != "" {
			t.Fatal("the application's own base64 counts as encrypted")
		}
		m.Body, _ = envelope.FromJSON(envelope.ToJSON(sealed))
		if got, err := c.Open(t.Context(), m, ""); err != nil || !bytes.Equal(got, body) {
			t.Fatalf("opened as %q: %v", got, err)
		}
	})
}

func TestPrintingShowsNoKey(t *testing.T) {
	t.Parallel()
	cfg := Config{Keys: ring(t, "k2")}
	text := fmt.Sprintf("%[1]v %#[1]v %[2]v %#[2]v", cfg, New(cfg))
	for _, form := range []string{"zzz", "122 122", "0x7a, 0x7a"} {
		if strings.Contains(text, form) {
			t.Error(text)
		}
	}
}

func TestInvalidConfiguration(t *testing.T) {
	t.Parallel()
	for want, keys := range map[string]map[string][]byte{
		"no key with the current id": nil, "decode it first": {"k": []byte(vectorKey)}, "only zero bytes": {"k": make([]byte, KeySize)},
	} {
		if _, err := NewKeyRing("k", keys); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	err := New(Config{Topics: []string{""}, Mode: "on", CacheTime: 300}).Validate()
	for _, field := range []string{"Keys", "Topics", "Mode", "CacheTime"} {
		if !strings.Contains(fmt.Sprint(err), "Config."+field) {
			t.Errorf("%s is not reported: %v", field, err)
		}
	}
}
