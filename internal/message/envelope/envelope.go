// Package envelope is the stored format of an encrypted body, which docs/wire-format.md specifies. It
// needs no key.
package envelope

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

const (
	// No JSON, text or protobuf body begins with the byte 0xFF. The percent sign keeps a storage from
	// leaving the body out of a search (storage.Page.BodyWord), which has to count it.
	magic   = "\xff%gocap"
	version = 1

	// MaxField is the most bytes of each field of a Header.
	MaxField = math.MaxUint16
)

// Errors of Parse.
var (
	ErrDamaged = errors.New("the envelope is incomplete")
	ErrVersion = errors.New("the envelope has an unknown version; upgrade gocap")
)

// Header is the readable part of an envelope.
type Header struct {
	KeyID string
	// TenantHeader is the name of the message header that has Tenant. It may be empty.
	TenantHeader, Tenant string
}

// Append appends the encoded header, whose fields must not exceed MaxField.
func (h Header) Append(to []byte) []byte {
	to = append(append(to, magic...), version)
	for _, field := range [...]string{h.KeyID, h.TenantHeader, h.Tenant} {
		to = append(binary.BigEndian.AppendUint16(to, uint16(len(field))), field...) //nolint:gosec // the caller has checked the length
	}
	return to
}

// Size returns the length of the encoded header.
func (h Header) Size() int {
	return len(magic) + 1 + 3*2 + len(h.KeyID) + len(h.TenantHeader) + len(h.Tenant)
}

// Is reports whether a body begins like an envelope.
func Is(body []byte) bool { return bytes.HasPrefix(body, []byte(magic)) }

// Parse returns the header of an envelope. The nonce, the ciphertext and the tag follow it.
func Parse(body []byte) (h Header, err error) {
	rest, ok := bytes.CutPrefix(body, []byte(magic))
	if !ok || len(rest) == 0 {
		return h, ErrDamaged
	}
	if rest[0] != version {
		return h, ErrVersion
	}
	rest = rest[1:]
	for _, field := range [...]*string{&h.KeyID, &h.TenantHeader, &h.Tenant} {
		if len(rest) < 2 {
			return Header{}, ErrDamaged
		}
		end := 2 + int(binary.BigEndian.Uint16(rest))
		if len(rest) < end {
			return Header{}, ErrDamaged
		}
		*field = string(rest[2:end])
		rest = rest[end:]
	}
	return h, nil
}

// KeyID returns the id of the key for display, or "" if the body is not encrypted. It also accepts
// the result of ToJSON.
func KeyID(body []byte) string {
	if inner, ok := FromJSON(body); ok {
		body = inner
	}
	if !Is(body) {
		return ""
	}
	if h, _ := Parse(body); h.KeyID != "" {
		return fmt.Sprintf("%.100s", bytes.ToValidUTF8([]byte(h.KeyID), []byte("?")))
	}
	return "?"
}
