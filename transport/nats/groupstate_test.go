package nats

import "testing"

func TestGroupStateIncludesOnlyWhatItRecords(t *testing.T) {
	t.Parallel()
	wanted := groupState{Patterns: []string{"a"}, StreamID: "s", Acked: 5, Checked: 5, Handover: &handover{}}
	for name, c := range map[string]struct {
		change func(*groupState)
		want   bool
	}{
		"the same state":      {func(*groupState) {}, true},
		"a later position":    {func(s *groupState) { s.Acked, s.Checked = 6, 6 }, true},
		"a further topic":     {func(s *groupState) { s.Patterns = []string{"a", "b"} }, true},
		"an earlier position": {func(s *groupState) { s.Acked-- }, false},
		"an earlier check":    {func(s *groupState) { s.Checked-- }, false},
		"another topic":       {func(s *groupState) { s.Patterns = []string{"b"} }, false},
		"another stream":      {func(s *groupState) { s.StreamID = "other" }, false},
		"no handover":         {func(s *groupState) { s.Handover = nil }, false},
	} {
		saved := wanted
		c.change(&saved)
		if got := saved.includes(&wanted); got != c.want {
			t.Errorf("%s: includes is %t, want %t", name, got, c.want)
		}
	}
}
