package identity

import (
	"bytes"
	"crypto/sha256"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// A compacted row has neither headers nor a body to compare with a later message. So the end of its id has three
// bytes of a digest of the sent time, and three of the body. This is a stored format. The digests include the
// random start of the id and the row's subscription, so they take nothing from its uniqueness.
const (
	timeDigestAt = 10
	bodyDigestAt = 13
)

// Fingerprint changes the ids of the new rows of a message, so that hasHeadersOf still works once they are compacted.
func Fingerprint(m *transport.Message, recs []*storage.Record) {
	body := sha256.Sum256(m.Body)
	for _, rec := range recs {
		rec.ID = withFingerprint(rec, m.Headers[transport.HeaderSentTime], body)
	}
}

func withFingerprint(row *storage.Record, sent string, body [sha256.Size]byte) storage.ID {
	salt := strings.Join([]string{string(row.ID[:timeDigestAt]), row.Version, row.Group, row.Subscriber, row.MessageID, sent}, "\x00")
	timeDigest := sha256.Sum256([]byte(salt))
	bodyDigest := sha256.Sum256(append(timeDigest[:], body[:]...))
	id := row.ID
	copy(id[timeDigestAt:bodyDigestAt], timeDigest[:])
	copy(id[bodyDigestAt:], bodyDigest[:])
	return id
}

// fingerprintShowsOtherBody reports whether a row's id has a fingerprint with the same time, and another body.
func fingerprintShowsOtherBody(known *storage.Record, sent string, body []byte) bool {
	id := withFingerprint(known, sent, sha256.Sum256(body))
	return bytes.Equal(id[:bodyDigestAt], known.ID[:bodyDigestAt]) && id != known.ID
}
