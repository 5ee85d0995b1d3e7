// Package ids makes UUIDs, random owner numbers, and ids that fit into a column.
package ids

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"strings"
	"time"
)

// New returns a UUIDv7 (RFC 9562): milliseconds of Unix time, then 74 random
// bits. It never waits and does not fail: a clock that steps back makes ids
// that sort earlier, not ids that collide. uuid.NewV7 remembers its last time for the whole process, so in a test
// with testing/synctest its ids would depend on the clocks of parallel tests.
func New() [16]byte {
	var id [16]byte
	binary.BigEndian.PutUint64(id[:], uint64(time.Now().UnixMilli())<<16)
	rand.Read(id[6:])
	id[6] = id[6]&0x0f | 0x70
	id[8] = id[8]&0x3f | 0x80
	return id
}

// Derived returns a UUID that is made of the parts, which have no NUL in them: the
// same parts give the same id. Its version is 8, that for ids of one's own making.
func Derived(parts ...string) [16]byte {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	id := [16]byte(sum[:16])
	id[6] = id[6]&0x0f | 0x80
	id[8] = id[8]&0x3f | 0x80
	return id
}

// Resent returns an id for the inbox row of a message that an operator has sent again. It is New with the version 4,
// so that a poll can tell such a row without reading its headers. It is a stored format.
func Resent() [16]byte {
	id := New()
	id[6] = id[6]&0x0f | 0x40
	return id
}

// IsResent reports whether the id of an inbox row comes from Resent.
func IsResent(id [16]byte) bool { return id[6]>>4 == 4 }

// Number returns a positive random number of 62 bits.
func Number() int64 {
	var b [8]byte
	for {
		rand.Read(b[:])
		if n := int64(binary.BigEndian.Uint64(b[:]) >> 2); n > 0 {
			return n
		}
	}
}
