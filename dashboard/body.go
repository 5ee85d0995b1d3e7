package dashboard

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/capbus/gocap/internal/message/envelope"
)

const (
	maxTextBytes   = 128 << 10
	maxBinaryBytes = 8 << 10
	// maxIndentDepth bounds the indentation, which grows with the square of the depth.
	maxIndentDepth = 32
)

type body struct {
	Text              string
	Format            string // JSON, text, hex or encrypted
	KeyID             string // if it is encrypted
	Size              int
	Hidden, Truncated bool
}

// formatBody never decodes JSON values, so numbers keep all their digits.
func formatBody(b []byte) body {
	if id := envelope.KeyID(b); id != "" {
		return body{Format: "encrypted", KeyID: id, Size: len(b)}
	}
	head := b[:min(len(b), maxTextBytes)]
	var indented bytes.Buffer
	switch {
	case !utf8.Valid(b) || bytes.ContainsFunc(head, isControl):
		return body{Text: hex.Dump(b[:min(len(b), maxBinaryBytes)]), Format: "hex", Size: len(b), Truncated: len(b) > maxBinaryBytes}
	case len(b) <= maxTextBytes && shallow(b) && json.Indent(&indented, b, "", "  ") == nil:
		return body{Text: indented.String(), Format: "JSON", Size: len(b)}
	}
	return body{Text: strings.ToValidUTF8(string(head), ""), Format: "text", Size: len(b), Truncated: len(b) > len(head)}
}

func isControl(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }

func shallow(b []byte) bool {
	dec := jsontext.NewDecoder(bytes.NewReader(b), json.DefaultOptionsV1())
	for dec.StackDepth() <= maxIndentDepth {
		if _, err := dec.ReadToken(); err != nil {
			return true
		}
	}
	return false
}
