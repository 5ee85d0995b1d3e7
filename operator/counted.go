package operator

import (
	"bytes"
	"compress/flate"
	"encoding/base64"
	"encoding/binary"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// verdict is what a dry run has reported about a row. Its values are part of Result.Through.
type verdict uint8

const (
	wasCounted   verdict = iota
	wasWaiting           // counted while it waited, so that its further attempts do not matter
	wasOvertaken         // counted or refused, depending on Bulk.ConfirmOvertaken
	wasRefused
)

// countedRows has the rows that a dry run has reported, by ascending seq.
type countedRows struct {
	seqs     []int64
	verdicts []verdict
}

func (r *countedRows) add(seq int64, v verdict) {
	r.seqs = append(r.seqs, seq)
	r.verdicts = append(r.verdicts, v)
}

func (r *countedRows) index(seq int64) (i int, found bool) { return slices.BinarySearch(r.seqs, seq) }

// pack returns the text of at most bulkPage rows.
func (r *countedRows) pack() string {
	var plain []byte
	var previous int64
	for i, seq := range r.seqs {
		plain = binary.AppendVarint(plain, seq-previous)
		plain = append(plain, byte(r.verdicts[i]))
		previous = seq
	}
	var packed bytes.Buffer
	w, _ := flate.NewWriter(&packed, flate.DefaultCompression) // the level is valid, and a buffer does not fail
	_, _ = w.Write(plain)
	_ = w.Close()
	return base64.RawURLEncoding.EncodeToString(packed.Bytes())
}

// unpack adds the rows of a result of pack, which must follow those that r has.
func (r *countedRows) unpack(text string) (valid bool) {
	const maxPlain = bulkPage * (binary.MaxVarintLen64 + 1)
	packed := base64.NewDecoder(base64.RawURLEncoding, strings.NewReader(text))
	plain, err := io.ReadAll(io.LimitReader(flate.NewReader(packed), maxPlain))
	for seq := int64(0); len(plain) > 0; {
		gap, n := binary.Varint(plain)
		seq += gap
		if n <= 0 || n == len(plain) || seq <= r.last() || verdict(plain[n]) > wasRefused {
			return false
		}
		r.add(seq, verdict(plain[n]))
		plain = plain[n+1:]
	}
	return err == nil
}

// last returns the greatest seq, or 0.
func (r *countedRows) last() int64 {
	if len(r.seqs) == 0 {
		return 0
	}
	return r.seqs[len(r.seqs)-1]
}

// tally is what a dry run has found so far. Result.Through and Result.Next are its text. Each page is packed by
// itself, so that a long count never has to unpack what it continues.
type tally struct {
	position  int64     // the seq after which the dry run has counted nothing yet
	countedAt time.Time // when it began, by the database's clock
	pages     []byte    // the results of countedRows.pack, each after a dot
}

func (t *tally) addPage(rows countedRows) {
	if len(rows.seqs) > 0 {
		t.pages = append(t.pages, "."+rows.pack()...)
	}
}

// rows unpacks all pages.
func (t *tally) rows() (all *countedRows, valid bool) {
	all = &countedRows{}
	for page := range strings.FieldsFuncSeq(string(t.pages), func(r rune) bool { return r == '.' }) {
		if !all.unpack(page) {
			return nil, false
		}
	}
	return all, true
}

func (t *tally) text() string {
	return strconv.FormatInt(t.position, 36) + ":" + strconv.FormatInt(t.countedAt.UnixMicro(), 36) + ":" + string(t.pages)
}

// parseTally is the inverse of text. It does not check the pages.
func parseTally(text string) (t tally, valid bool) {
	parts := strings.Split(text, ":")
	if len(parts) != 3 {
		return t, false
	}
	position, positionErr := strconv.ParseInt(parts[0], 36, 64)
	micros, timeErr := strconv.ParseInt(parts[1], 36, 64)
	t = tally{position: position, countedAt: time.UnixMicro(micros), pages: []byte(parts[2])}
	return t, positionErr == nil && timeErr == nil && position >= 0
}
