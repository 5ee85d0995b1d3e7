package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/examplelog"
)

func TestEachCustomerIsChargedInTheirShard(t *testing.T) {
	t.Parallel()
	examplelog.Check(t, examplelog.Capture(), "chloe is not in the directory")
	var out strings.Builder
	if err := run(t.Context(), &out); err != nil {
		t.Fatal(err)
	}
	want := []string{"charged anna in eu\n", "charged bob in us\n", "charged chloe in eu\n"}
	if got := slices.Sorted(strings.Lines(out.String())); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
