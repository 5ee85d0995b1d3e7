package upgrade

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format4"
	"github.com/capbus/gocap/operator"
)

// encrypting adds Options.Encryption to the service of the working tree.
type encrypting struct{ *format4.Features }

func (f encrypting) Configure(c service.Config, o *cap.Options) {
	if f.Features.Configure(c, o); c.Encryption != "" {
		keys, _ := encryption.NewKeyRing("k1", map[string][]byte{"k1": bytes.Repeat([]byte{1}, encryption.KeySize)}) // cap.New refuses nil
		o.Encryption = encryption.New(encryption.Config{Keys: keys, Mode: encryption.Mode(c.Encryption)})
	}
}

// testEncryptionRollout runs each step beside the one before it, there and back.
func testEncryptionRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	var events []service.Event
	previous := start(t, oldProgram, "release", d.cfg)
	for i, mode := range []encryption.Mode{encryption.DecryptOnly, encryption.Encrypt, encryption.RefusePlaintext, encryption.Encrypt, encryption.DecryptOnly} {
		if d.cfg.Encryption = string(mode); mode == encryption.RefusePlaintext {
			d.drain(len(events))
		}
		next := start(t, newProgram, fmt.Sprint(i, mode), d.cfg)
		for _, publisher := range slices.Repeat([]*instance{previous, next}, 5) {
			events = append(events, service.Event{Name: fmt.Sprint("event-", len(events))})
			publisher.do("publish", events[len(events)-1])
		}
		previous.stop()
		previous = next
	}
	wantOneEffectEach(t, events, d.drain(len(events)))
	previous.stop()
}

// testEncryptionBeforeItsReaders shows that the release keeps an encrypted message as failed, for a retry.
func testEncryptionBeforeItsReaders(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.Encryption = string(encryption.Encrypt)
	events := []service.Event{{Name: "early"}}
	old := start(t, oldProgram, "release", d.cfg)
	current := launch(t, newProgram, "new", d.cfg)
	current.do("publish", events...)
	if effects := d.drain(0); len(effects) > 0 {
		t.Fatalf("the release has handled an encrypted message: %+v", effects)
	}
	old.stop()
	failed := operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}
	if res, err := d.operator.RetryMatching(t.Context(), failed, operator.Bulk{}); err != nil || res.Done != 1 {
		t.Fatalf("retry: %+v, %v", res, err)
	}
	current.do("start")
	wantOneEffectEach(t, events, d.drain(1))
	current.stop()
}
