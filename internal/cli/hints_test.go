package cli

import "testing"

func TestEveryFormOfAHintGetsTheFlags(t *testing.T) {
	t.Parallel()
	a := &app{where: locationFlags{schemas: listFlag{"depot"}}}
	for text, want := range map[string]string{
		"run: gocap doctor":           "run: gocap --schema depot doctor",
		"'gocap stats' shows it":      "'gocap --schema depot stats' shows it",
		"run `gocap migrate tenants`": "run `gocap --schema depot migrate tenants`",
		"the gocap tables":            "the gocap tables",
	} {
		if got := a.withLocation(text, ""); got != want {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}
