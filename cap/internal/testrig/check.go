package testrig

import (
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/operator"
)

// WantOneWith checks that there is exactly one text, and that it contains part.
func WantOneWith(t *testing.T, texts []string, part string) {
	t.Helper()
	if len(texts) != 1 || !strings.Contains(texts[0], part) {
		t.Errorf("got %q, want one with %q", texts, part)
	}
}

// WantHealth checks the three states of a health report, and a part of each reason.
func WantHealth(t *testing.T, when string, h gocap.Health, ok, alive, ready bool, reasons ...string) {
	t.Helper()
	if h.OK != ok || h.Alive != alive || h.Ready != ready {
		t.Errorf("%s: ok %v, alive %v, ready %v; want %v, %v, %v (%q)", when, h.OK, h.Alive, h.Ready, ok, alive, ready, h.Reasons)
	}
	if len(h.Reasons) != len(reasons) {
		t.Errorf("%s: reasons %q, want %q", when, h.Reasons, reasons)
		return
	}
	for i, want := range reasons {
		if !strings.Contains(h.Reasons[i], want) {
			t.Errorf("%s: reason %q, want one with %q", when, h.Reasons[i], want)
		}
	}
}

// Only returns the only message of a box that is in the state.
func Only(t *testing.T, o *operator.Operator, box operator.Box, state operator.State) *operator.Message {
	t.Helper()
	l, err := o.List(t.Context(), operator.Filter{Box: box, States: []operator.State{state}}, operator.Page{})
	if err != nil || len(l.Messages) != 1 {
		t.Fatalf("%d messages %s are %s, %v; want one", len(l.Messages), box, state, err)
	}
	return l.Messages[0]
}

// Done checks that a call has changed n messages, and refused none.
func Done(t *testing.T, n int) func(r operator.Result, err error) {
	t.Helper()
	return func(r operator.Result, err error) {
		t.Helper()
		if err = errors.Join(err, r.Err()); err != nil || r.Done != n {
			t.Fatalf("changed %d messages, %v; want %d", r.Done, err, n)
		}
	}
}

// MustDo ends the test if err is not nil.
func MustDo(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
