package dashboard

import (
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/operator"
)

func TestEveryReasonHasASentenceAndALink(t *testing.T) {
	t.Parallel()
	languages, err := loadLanguages()
	if err != nil {
		t.Fatal(err)
	}
	m := &operator.Message{Group: "shop", Subscriber: "mail", Version: "v1", State: operator.Retrying, LastError: "declined"}
	report := &operator.WaitReport{Host: "web-1", PID: 4711}
	pause := &operator.Pause{Actor: "bob", Reason: "bounces"}
	for want, reason := range map[string]operator.WaitReason{
		"web-1 (PID 4711)":              {Kind: operator.WaitRunning, Report: report},
		"holds its key":                 {Kind: operator.WaitHeld},
		"waits for a retry":             {Kind: operator.WaitRetry},
		"delayed or postponed":          {Kind: operator.WaitDelay},
		"declined":                      {Kind: operator.WaitKey, Blocker: m},
		"Group shop was paused by bob":  {Kind: operator.WaitGroupPaused, Pause: pause},
		"mail of group shop":            {Kind: operator.WaitSubscriptionPaused, Pause: pause},
		"Bus.Pause":                     {Kind: operator.WaitInstancePaused, Report: report},
		"circuit breaker":               {Kind: operator.WaitBreaker, Report: report},
		"v1 has its subscription":       {Kind: operator.WaitNoInstance},
		"had no subscriber":             {Kind: operator.WaitUnroutable, Report: report},
		"broker became unavailable":     {Kind: operator.WaitBrokerDown, Report: report},
		"has not confirmed it":          {Kind: operator.WaitBrokerBusy},
		"12,000 · drains in about 3 h":  {Kind: operator.WaitWorker, Backlog: operator.Amount{Count: 12000}, DrainTime: 3 * time.Hour},
		"running or waits for a worker": {Kind: operator.WaitWorker, MayBeRunning: true},
		"no cause of a delay":           {Kind: operator.WaitDue},
	} {
		var page strings.Builder
		v := view[messagePage]{Data: messagePage{Message: content{Message: m}, Waiting: []operator.WaitReason{reason}}, request: &request{roles: map[string]Role{"": Operator}}}
		err := languages["en"].pages["message"].ExecuteTemplate(&page, "waiting", v)
		if got := page.String(); err != nil || !strings.Contains(got, want) || strings.Count(got, "<a href") != 1 {
			t.Errorf("%s: want %q and one link, got %v:\n%s", reason.Kind, want, err, got)
		}
	}
}
