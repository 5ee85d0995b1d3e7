package bustest

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestTakeoverAfterACrashIsLoggedOnce(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var log logJournal
		s.leaveByCrash("1", "2", "3")
		logged := func(o *cap.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		s.start(logged, subscribe.To("t", j.handle, subscribe.Group("g"), subscribe.Ordered()))
		pass(time.Minute)
		s.deliver("k", "t 4")
		pass(time.Minute)
		s.wantCalls(&j, "1", "2", "3", "t 4")
		lines := slices.DeleteFunc(log.take(), func(line string) bool { return !strings.Contains(line, "took over") })
		if len(lines) != 1 {
			s.Fatalf("logged %q, want one line", lines)
		}
		wantText(s, lines, "level=INFO")
		wantText(s, lines, "messages=3\n")
	})
}

func TestTakeoverAfterACleanStopIsNotLogged(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var log logJournal
		stopped := s.joinBriefly()
		_, err := stopped.Accept(s.Context(), keyedRecords("1", "2")...)
		s.must(err)
		s.must(stopped.Leave(s.Context()))
		logged := func(o *cap.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		s.start(logged, subscribe.To("t", j.handle, subscribe.Group("g"), subscribe.Ordered()))
		pass(time.Minute)
		s.wantCalls(&j, "1", "2")
		for _, line := range log.take() {
			if strings.Contains(line, "took over") {
				s.Errorf("logged %q", line)
			}
		}
	})
}
