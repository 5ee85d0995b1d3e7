package cli

import (
	"bytes"
	"context"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// encryptedImport is a service with encryption that replaces one of .NET CAP.
type encryptedImport struct {
	shell

	from    *capTables
	store   *gormstore.Store
	queue   *memqueue.Queue
	bus     *cap.Bus
	handled harness.Journal
}

// eachEncryptedImport imports the unfinished messages 1, 2, 11 and 12, the failed message 13, and the mark of 14.
func eachEncryptedImport(t *testing.T, test func(*testing.T, *encryptedImport)) {
	t.Helper()
	testenv.Slow(t)
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		e := &encryptedImport{from: newCAPTables(t, "postgres"), queue: newQueue()}
		e.from.add("published", "1", "Scheduled", 0, `NULL`)
		e.from.add("published", "2", "Queued", 0, `'2026-03-04 10:21:00'`)
		e.from.add("received", "11", "Scheduled", 0, `NULL`)
		e.from.add("received", "12", "Failed", 7, `NULL`)
		e.from.add("received", "13", "Failed", 50, `NULL`)
		e.from.add("received", "14", "Succeeded", 0, `NULL`)
		e.shell, e.store = importInto(t, kind)
		e.importRows().has("scheduled 1 0", "delayed 1 0", "retrying 1 0", "failed 1 0", "succeeded 1 0")
		test(t, e)
	})
}

func (e *encryptedImport) importRows() output {
	e.t.Helper()
	return e.run(0, "import --zone UTC --from", e.from.dsn)
}

// start runs a bus whose handler passes each body on in a message of its own.
func (e *encryptedImport) start(mode encryption.Mode) {
	e.t.Helper()
	keys, err := encryption.NewKeyRing("k1", map[string][]byte{"k1": bytes.Repeat([]byte{1}, encryption.KeySize)})
	harness.Must(e.t, err)
	e.bus = harness.StartBus(e.t, e.store, e.queue, harness.WithSubscriptions(
		harness.Subscribe("order.placed", func(ctx context.Context, body string) error { return cap.Publish(ctx, nil, "order.billed", body) }),
		harness.Subscribe("order.billed", e.handled.Handle),
	), func(o *cap.Options) { o.Encryption = encryption.New(encryption.Config{Keys: keys, Mode: mode}) })
}

// redeliver sends messages as CAP has published them.
func (e *encryptedImport) redeliver(ids ...string) {
	e.t.Helper()
	for _, id := range ids {
		m := &cap.Message{ID: id, Topic: "order.placed", Headers: map[string]string{transport.HeaderSentTime: "then"}, Body: []byte(`"` + id + `"`)}
		harness.Must(e.t, e.queue.Send(e.t.Context(), []*cap.Message{m})[0])
	}
}

// wantHandled waits until the service is idle, and has handled just these messages.
func (e *encryptedImport) wantHandled(ids ...string) {
	e.t.Helper()
	e.handled.WaitExactly(e.t, e.store.DB(), ids)
	published, err := e.store.List(e.t.Context(), storage.Filter{Box: storage.Outbox, Topic: "order.billed"}, storage.Page{Limit: storage.MaxPage, Content: true})
	harness.Must(e.t, err)
	for _, row := range published.Rows {
		if !envelope.Is(row.Body) {
			e.t.Errorf("a handler has published the plaintext %q", row.Body)
		}
	}
}

func (e *encryptedImport) wantRefused(ids ...string) {
	e.t.Helper()
	refused := func() []string {
		return harness.Strings(e.t, e.store.DB(), "SELECT message_id FROM cap_received WHERE expires_at IS NOT NULL AND last_error = ?",
			lasterror.Rejected.Encode(encryption.ErrPlaintext.Error()))
	}
	testwait.Eventually(e.t, "the plaintext is refused", func() bool { return len(refused()) >= len(ids) })
	harness.WaitIdle(e.t, e.store.DB())
	harness.SameElements(e.t, refused(), ids)
}

func TestImportedMessagesAreHandledWithEncryption(t *testing.T) {
	t.Parallel()
	eachEncryptedImport(t, func(t *testing.T, e *encryptedImport) {
		t.Helper()
		e.start(encryption.Encrypt)
		e.redeliver("11", "12", "13", "14")
		e.wantHandled("1", "2", "11", "12")
		e.run(0, "retry 13")
		e.wantHandled("1", "2", "11", "12", "13")
		harness.Stop(t, e.bus)

		harness.Must(t, e.store.DB().Exec("DELETE FROM cap_published").Error) // as the collector would
		harness.Must(t, e.store.DB().Exec("DELETE FROM cap_received").Error)
		e.from.add("received", "15", "Scheduled", 0, `NULL`)
		e.importRows()
		e.start(encryption.Encrypt)
		e.redeliver("14")
		e.wantHandled("1", "2", "11", "12", "13", "15")
		e.run(0, "replay 14 --yes")
		e.wantHandled("1", "2", "11", "12", "13", "14", "15")
	})
}

func TestImportedPlaintextThatWasRefusedCanBeRetried(t *testing.T) {
	t.Parallel()
	eachEncryptedImport(t, func(t *testing.T, e *encryptedImport) {
		t.Helper()
		e.start(encryption.RefusePlaintext)
		e.redeliver("11", "12", "13", "14")
		e.wantRefused("1", "2", "11", "12") // 13 keeps CAP's error, and the mark drops 14
		e.run(0, "retry 11 13")             // too early
		e.wantRefused("1", "2", "11", "12", "13")
		e.wantHandled()
		harness.Stop(t, e.bus)

		// A repeated import keeps the refused rows, except that of a message which CAP has handled since.
		e.from.add("received", "12", "Succeeded", 0, `NULL`)
		e.importRows()
		e.wantRefused("1", "2", "11", "13")

		e.start(encryption.Encrypt)
		e.run(0, "retry --yes --error", "not encrypted").has("Retried 4")
		e.redeliver("1", "2", "11", "12", "13", "14")
		e.wantHandled("1", "2", "11", "13")
	})
}
