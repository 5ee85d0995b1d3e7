package broker_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

func TestSendKeyRuns(t *testing.T) {
	t.Parallel()
	// A message is named by its key and a number. The broker rejects those with a "!".
	for name, c := range map[string]struct {
		msgs           string
		atOnce         int
		calls, results string
	}{
		"no key run":            {"a1 b1 1 2", 9, "(a1 b1 1 2)", "++++"},
		"short key run":         {"a1 a2 b1", 9, "(a1 b1)(a2)", "+++"},
		"at once":               {"a1 a2 a3 b1", 9, "[a1 a2 a3 b1]", "++++"},
		"in parts":              {"a1 a2 a3 a4 a5 a6 a7", 3, "[a1 a2 a3][a4 a5 a6](a7)", "+++++++"},
		"one by one":            {"a1 a2! a3 a4 b1 b2 b3", 0, "[](a1 b1)(a2! b2)(b3)", "+!--+++"},
		"failure within a part": {"a1 a2! a3 a4 b1 b2 b3", 3, "[a1 a2! a3](b1)(b2)(b3)", "+!--+++"},
	} {
		var msgs []*transport.Message
		for id := range strings.FieldsSeq(c.msgs) {
			msgs = append(msgs, &transport.Message{ID: id, Headers: map[string]string{transport.HeaderKey: strings.TrimRight(id, "1234567!")}})
		}
		var calls, results string
		send := func(brackets string, limit int) broker.SendFunc {
			return func(msgs []*transport.Message) []error {
				errs := make([]error, min(limit, len(msgs)))
				var ids []string
				for i := range errs {
					if ids = append(ids, msgs[i].ID); strings.HasSuffix(msgs[i].ID, "!") {
						errs[i] = transport.ErrRejected
					}
				}
				calls += brackets[:1] + strings.Join(ids, " ") + brackets[1:]
				return errs
			}
		}
		for _, err := range broker.SendKeyRuns(msgs, send("[]", c.atOnce), send("()", len(msgs))) {
			switch {
			case err == nil:
				results += "+"
			case errors.Is(err, transport.ErrRejected):
				results += "!"
			case errors.Is(err, transport.ErrBusy):
				results += "-"
			}
		}
		if calls != c.calls || results != c.results {
			t.Errorf("%s: sent %s with the results %s, want %s and %s", name, calls, results, c.calls, c.results)
		}
	}
}
