package compare

import (
	"bytes"
	"context"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
)

// encryptionOverhead needs many short turns to resolve a few percent, such as -runs=40.
func encryptionOverhead(o options) []scenario {
	keys, _ := encryption.NewKeyRing("k1", map[string][]byte{"k1": bytes.Repeat([]byte{1}, encryption.KeySize)}) // cap.New refuses nil
	with := func(cipher encryption.Cipher) setup {
		return otelBus(otelWork{perTx: 1, business: true, cipher: cipher}, func(_ context.Context, s *site, _ *cap.Bus) error {
			s.o.payload = 1024
			return nil
		})
	}
	return []scenario{{
		stage: "encryption, 1 KB", storage: "postgres", transport: "rabbitmq " + o.queue, workers: publishers, keep: true, connected: true, baseline: "plaintext",
		variants: []variant{{"plaintext", 800, with(encryption.Cipher{})}, {"encrypted", 800, with(encryption.New(encryption.Config{Keys: keys}))}},
	}}
}
