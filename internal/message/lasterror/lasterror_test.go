package lasterror_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/transport"
)

type storedForm struct {
	kind           lasterror.Kind
	detail, stored string
}

// storedForms returns the texts as release 0.12.0 writes them.
func storedForms() []storedForm {
	return []storedForm{
		{lasterror.Plain, "declined", "declined"},
		{lasterror.Plain, "two\nlines\n", "two\nlines\n"},
		{lasterror.Plain, "declined\t\n\t\n", "declined"},
		{lasterror.Rejected, "declined", "declined\t\n\t\n"},
		{lasterror.Rejected, "", "\t\n\t\n"},
		{lasterror.Rejected, " ", " \t\n\t\n"},
		{lasterror.Rejected, "two\nlines\n", "two\nlines\n\t\n\t\n"},
		{lasterror.Rejected, "nul\x00", "nul\uFFFD\t\n\t\n"},
		{lasterror.Rejected, "a" + strings.Repeat("é", 5000), "a" + strings.Repeat("é", 2045) + "\t\n\t\n"},
		{lasterror.GivenUp, "", "an operator gave up on this message"},
		{lasterror.GivenUp, "an operator gave up on this message", "an operator gave up on this message"},
		{lasterror.GivenUp, "declined\t\n\t\n", "an operator gave up on this message; last error: declined\t\n\t\n"},
		{lasterror.Unroutable, transport.ErrUnroutable.Error(), "no queue takes the topic"},
		{lasterror.Unroutable, "nats: no queue takes the topic: no responders", "nats: no queue takes the topic: no responders"},
		{lasterror.Expired, "", "skipped: the message has expired"},
		{lasterror.Replaced, "", "skipped: a later message with its key has replaced it"},
		{lasterror.Compacted, "", "only the id is kept"},
		{lasterror.CannotReplace, "declined", "runs again after the earlier messages of its key: declined"},
		{lasterror.TxTimedOut, "save: inbox transaction: timed out waiting to begin: busy", "save: inbox transaction: timed out waiting to begin: busy"},
		{lasterror.ReusedID, "a different body", "message cannot be handled: another message has the same id and a different body"},
	}
}

func TestStoredForms(t *testing.T) {
	t.Parallel()
	for _, f := range storedForms() {
		if got := f.kind.Encode(f.detail); got != f.stored {
			t.Errorf("kind %d stores %.80q as %.80q, want %.80q", f.kind, f.detail, got, f.stored)
		}
		want := lasterror.Reason{Kind: f.kind, Text: strings.TrimSuffix(f.stored, "\t\n\t\n")}
		if got := lasterror.Decode(f.stored); got != want {
			t.Errorf("%.80q is read as kind %d with %.80q, want kind %d", f.stored, got.Kind, got.Text, f.kind)
		}
	}
}

// checkText checks that the kind which gocap has chosen survives any text of a handler or a transport.
func checkText(t *testing.T, text string) {
	t.Helper()
	for kind := lasterror.Plain; kind <= lasterror.ReusedID; kind++ {
		stored := kind.Encode(text)
		if got := lasterror.Decode(stored).Kind; got != kind {
			t.Fatalf("%q of kind %d is stored as %q, which is read as kind %d", text, kind, stored, got)
		}
		if stored == "" || stored != lasterror.Clean(stored) {
			t.Fatalf("%q of kind %d is encoded as %q, which a storage would ignore or change", text, kind, stored)
		}
	}
	want := strings.TrimSpace(lasterror.Clean(text))
	for _, kind := range []lasterror.Kind{lasterror.Plain, lasterror.Rejected} {
		stored := kind.Encode(text)
		// Release 0.12.0 decides by these beginnings, and does not know the mark of a literal text.
		if strings.HasPrefix(stored, lasterror.GivenUpText) || stored == lasterror.ExpiredText || stored == lasterror.ReplacedText {
			t.Fatalf("%q is stored as %q, which is a state to release 0.12.0", text, stored)
		}
		fits := len(lasterror.Clean(text)) < lasterror.MaxBytes-10
		if got := strings.TrimSpace(lasterror.Text(stored)); want != "" && fits && got != want {
			t.Fatalf("%q of kind %d is shown as %q", text, kind, got)
		}
	}
}

func TestNoTextOfAnErrorIsTakenForAState(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 0)) //nolint:gosec // the texts must repeat; the fuzz target tries others
	parts := []string{"", " ", "\t", "\n", "\t\n", "\t ", "\x00", "\xff", "é", ": "}
	for _, f := range storedForms() {
		parts = append(parts, f.stored)
	}
	for range 5000 {
		var text string
		for range random.IntN(5) {
			text += parts[random.IntN(len(parts))]
			if random.IntN(10) == 0 { // the next part is cut by the limit
				text += strings.Repeat("x", max(0, lasterror.MaxBytes-len(text)-random.IntN(12)))
			}
		}
		checkText(t, text)
	}
}

func FuzzNoTextOfAnErrorIsTakenForAState(f *testing.F) {
	for _, form := range storedForms() {
		f.Add(form.stored)
		f.Add("\t " + form.stored)
	}
	f.Fuzz(checkText)
}
