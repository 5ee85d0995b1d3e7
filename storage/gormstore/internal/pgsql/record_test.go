package pgsql

import (
	"encoding/hex"
	"strings"
	"testing"
	"time"
)

// The result of record_send(ROW(1500000::bigint)).
const waitRow = "00000001" + "00000014" + "00000008" + "000000000016e360"

func TestUnpackRefusesATruncatedRow(t *testing.T) {
	t.Parallel()
	row, err := hex.DecodeString(waitRow)
	if err != nil {
		t.Fatal(err)
	}
	if rec, wait, err := new(recordScanner).unpack(row); rec != nil || wait != 1500*time.Millisecond || err != nil {
		t.Errorf("unpack returned %v, %s, %v", rec, wait, err)
	}
	for n := range row {
		if _, _, err := new(recordScanner).unpack(row[:n]); err == nil {
			t.Errorf("the first %d bytes were accepted", n)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	const null, id = "00000019ffffffff", "00000b8600000010" + "000102030405060708090a0b0c0d0e0f"
	outboxRow := "0000000e" + null + id
	for range outboxFields - 2 {
		outboxRow += null
	}
	for _, seed := range []string{waitRow, outboxRow, "ff" + strings.Repeat("01", newRowBytes)} {
		row, _ := hex.DecodeString(seed)
		f.Add(row)
	}
	f.Fuzz(func(t *testing.T, row []byte) {
		rec, _, err := new(smallRowScanner).unpackSmall(row)
		if rec != nil && (err != nil || rec.Age < 0 || len(rec.Topic)+len(rec.Key)+len(rec.LastError) > len(row)) {
			t.Errorf("unpack returned %+v, %v", rec, err)
		}
	})
}
