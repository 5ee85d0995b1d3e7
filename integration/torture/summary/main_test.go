package main

import (
	"os"
	"strings"
	"testing"
)

// TestTheTableIsThatOfTheResults: who adds results writes the table anew.
func TestTheTableIsThatOfTheResults(t *testing.T) {
	t.Parallel()
	f, err := os.Open("../../../docs/torture/results.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() //nolint:errcheck // it was only read
	sums, err := add(f)
	if err != nil {
		t.Fatal(err)
	}
	doc, err := os.ReadFile("../../../docs/fault-testing.md")
	if err != nil {
		t.Fatal(err)
	}
	if want := begin + tableOf(sums) + end; !strings.Contains(string(doc), want) {
		t.Errorf("docs/fault-testing.md should have this table (./run.sh -table writes it):\n%s", want)
	}
}
