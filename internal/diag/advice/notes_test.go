package advice

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOneWarningWithManySubjectsSilencesNoOther(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	n := Notes{Log: slog.New(slog.NewTextHandler(&log, nil))}
	for i := range 3 * maxPermanent {
		n.Warn("noisy", slog.Int("topic", i))
	}
	n.Warn("rare")
	n.Warn("rare")
	if all := n.All(); len(all) != maxPermanent+1 || all[maxPermanent] != "rare" || strings.Count(log.String(), "rare") != 1 {
		t.Errorf("the notes are %q", all)
	}
}

func TestAWarningExpiresUnlessItIsRenewed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var n Notes
		w := Warning{Message: "slow", For: time.Minute}
		for i := range 3 {
			w.Text = fmt.Sprint("text ", i)
			if isNew := n.Add(w); isNew != (i == 0) || !slices.Equal(n.All(), []string{w.Text}) {
				t.Errorf("round %d: new is %t, and the notes are %q", i, isNew, n.All())
			}
			time.Sleep(59 * time.Second)
		}
		time.Sleep(time.Second)
		if len(n.All()) > 0 || !n.Add(w) {
			t.Error("the warning has not expired")
		}
	})
}
