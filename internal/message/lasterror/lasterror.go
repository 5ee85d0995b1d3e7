// Package lasterror encodes and decodes the error text of a row, which also keeps a part of the row's state.
// No other code decides by that text. All texts here are a stored format, which other releases read and write.
package lasterror

import (
	"cmp"
	"strings"
	"unicode/utf8"
)

// Kind is the state that an error text keeps.
type Kind uint8

// The kinds. Only gocap's own code chooses one, never the wording of an error.
const (
	Plain         Kind = iota // any other failure, or none
	Rejected                  // no retry could help
	GivenUp                   // by an operator
	Unroutable                // the last send found no subscriber
	Expired                   // skipped because of its lifetime
	Replaced                  // skipped for a later message with its key
	Compacted                 // it has lost its content when it succeeded
	CannotReplace             // it has to wait for the earlier messages of its key
	TxTimedOut                // its handler did not get the inbox transaction in time
	ReusedID                  // another message has its id
)

// The whole texts of their kinds, for statements that write or match them.
const (
	ExpiredText   = "skipped: the message has expired"
	ReplacedText  = "skipped: a later message with its key has replaced it"
	CompactedText = "only the id is kept"
)

// The beginnings of the texts of their kinds.
const (
	GivenUpText       = "an operator gave up on this message"
	cannotReplaceText = "runs again after the earlier messages of its key: "
	reusedIDText      = "message cannot be handled: another message has the same id and "
)

// These can be anywhere in the texts of their kinds, because errors are wrapped.
const (
	TxTimedOutText = "inbox transaction: timed out waiting to begin"
	unroutableText = "no queue takes the topic"
)

// The marks are white space, so that they change neither the cause of a failure nor what a search selects.
const (
	rejectedMark = "\t\n\t\n" // ends the text of a rejection
	literalMark  = "\t "      // begins a text whose words would otherwise be taken for a state
)

// NoText stands for an empty error. A storage keeps the earlier text, and so its state, if it gets none.
const NoText = "an error without a text"

// MaxBytes is the longest text that is stored.
const MaxBytes = 4096

// Reason is a decoded error text.
type Reason struct {
	Kind Kind
	Text string // for people
}

// Decode returns the meaning of a stored text.
func Decode(stored string) Reason {
	text, rejected := strings.CutSuffix(stored, rejectedMark)
	text, literal := strings.CutPrefix(text, literalMark)
	r := Reason{Text: text}
	switch {
	case !literal && strings.HasPrefix(text, GivenUpText): // it can quote a rejection
		r.Kind = GivenUp
	case rejected:
		r.Kind = Rejected
	case literal:
	case text == ExpiredText:
		r.Kind = Expired
	case text == ReplacedText:
		r.Kind = Replaced
	case text == CompactedText:
		r.Kind = Compacted
	case strings.HasPrefix(text, cannotReplaceText):
		r.Kind = CannotReplace
	case strings.HasPrefix(text, reusedIDText):
		r.Kind = ReusedID
	case strings.Contains(text, unroutableText):
		r.Kind = Unroutable
	case strings.Contains(text, TxTimedOutText):
		r.Kind = TxTimedOut
	}
	return r
}

// Is reports whether a stored text is of this kind.
func (k Kind) Is(stored string) bool { return Decode(stored).Kind == k }

// Text returns a stored text without its marks.
func Text(stored string) string { return Decode(stored).Text }

// Encode returns the text to store. It is clean, and is decoded as this kind whatever the detail says. The detail of
// GivenUp is the row's stored text. Expired, Replaced and Compacted have none.
func (k Kind) Encode(detail string) string {
	switch k {
	case Plain:
		return encodePlain(detail)
	case Rejected:
		return encodeRejected(detail)
	case GivenUp:
		return encodeGivenUp(detail)
	case Unroutable:
		return k.encodeWith(unroutableText, detail)
	case TxTimedOut:
		return k.encodeWith(TxTimedOutText, detail)
	case CannotReplace:
		return unrejected(cannotReplaceText + detail)
	case ReusedID:
		return unrejected(reusedIDText + detail)
	case Expired:
		return ExpiredText
	case Replaced:
		return ReplacedText
	case Compacted:
		return CompactedText
	}
	panic("lasterror: unknown kind")
}

func encodePlain(text string) string {
	text = cmp.Or(unrejected(text), NoText)
	if Decode(text) == (Reason{Kind: Plain, Text: text}) {
		return text
	}
	return unrejected(literalMark + text)
}

func encodeRejected(text string) string {
	const room = MaxBytes - len(rejectedMark)
	text = fit(text, room)
	if Decode(text+rejectedMark) != (Reason{Kind: Rejected, Text: text}) {
		text = fit(literalMark+text, room)
	}
	return text + rejectedMark
}

func encodeGivenUp(stored string) string {
	if stored == "" || GivenUp.Is(stored) {
		return Clean(cmp.Or(stored, GivenUpText))
	}
	return Clean(GivenUpText + "; last error: " + strings.TrimPrefix(stored, literalMark))
}

// encodeWith keeps a text that has the phrase of its kind, and puts the phrase before any other.
func (k Kind) encodeWith(phrase, text string) string {
	if text = unrejected(text); k.Is(text) {
		return text
	}
	if k == TxTimedOut {
		text = strings.ReplaceAll(text, unroutableText, "the topic is unroutable") // Decode looks for that phrase first
	}
	return unrejected(phrase + ": " + text)
}

// unrejected cleans a text, and keeps it from ending like a rejection.
func unrejected(text string) string {
	if text = Clean(text); strings.HasSuffix(text, rejectedMark) {
		return strings.TrimRight(text, "\t\n")
	}
	return text
}

// Clean returns s as valid UTF-8 without NUL, truncated to MaxBytes at a rune boundary.
func Clean(s string) string { return fit(s, MaxBytes) }

func fit(s string, limit int) string {
	s = strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
	if len(s) <= limit {
		return s
	}
	for !utf8.RuneStart(s[limit]) {
		limit--
	}
	return s[:limit]
}
