package operator

import (
	"bytes"
	"compress/flate"
	"encoding/base64"
	"encoding/binary"
	"io"
	"slices"
)

const (
	// maxAttempted and maxAttemptedText bound an attemptedSet, whose text must fit a URL twice. The second allows
	// well over a thousand rows that lie scattered among others.
	maxAttempted     = 100_000
	maxAttemptedText = 2500
)

// attemptedSet has the seq of the first waiting rows that a dry run has counted for giving them up or erasing them. Each of
// their attempts moves Row.UpdatedAt, so that time cannot tell them from rows that have come to match the filter since.
type attemptedSet struct {
	seqs []int64 // ascending
	full bool
}

func (s *attemptedSet) add(seq int64) {
	if !s.full && len(s.seqs) < maxAttempted {
		s.seqs = append(s.seqs, seq)
	}
}

func (s *attemptedSet) has(seq int64) bool {
	_, found := slices.BinarySearch(s.seqs, seq)
	return found
}

// text drops the last rows until it is short enough.
func (s *attemptedSet) text() string {
	for {
		var gaps []byte
		var previous int64
		for _, seq := range s.seqs {
			gaps = binary.AppendVarint(gaps, seq-previous)
			previous = seq
		}
		var packed bytes.Buffer
		w, _ := flate.NewWriter(&packed, flate.DefaultCompression) // the level is valid, and a buffer does not fail
		_, _ = w.Write(gaps)
		_ = w.Close()
		text := base64.RawURLEncoding.EncodeToString(packed.Bytes())
		if len(text) <= maxAttemptedText {
			return text
		}
		s.seqs = s.seqs[:len(s.seqs)*9/10]
		s.full = true
	}
}

// parseAttempted is the inverse of text.
func parseAttempted(text string) (s attemptedSet, valid bool) {
	packed, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return s, false
	}
	gaps, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), maxAttempted*binary.MaxVarintLen64))
	for seq := int64(0); len(gaps) > 0; {
		gap, n := binary.Varint(gaps)
		if n <= 0 || gap <= 0 {
			return s, false
		}
		seq += gap
		s.seqs = append(s.seqs, seq)
		gaps = gaps[n:]
	}
	return s, err == nil
}
