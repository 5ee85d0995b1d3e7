package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/operator"
)

func TestHeldAndParkedMessagesAreReported(t *testing.T) {
	t.Parallel()
	one := operator.Amount{Count: 1}
	stats := operator.Stats{Groups: []operator.GroupStats{
		{Name: "ledger", Failed: one, Held: one},
		{Name: "mail", Failed: operator.Amount{Count: 24}, Parked: 24, BrokerBacklog: new(7)},
	}}
	got, _ := statsTable([]serviceStats{{Stats: stats}})
	if text := fmt.Sprintf("%q %q %q", got[0][8:], got[2][8:], got[3][8:]); text != `["HELD KEYS" "PARKED" "IN BROKER"] ["1" "" ""] ["" "24" "7"]` {
		t.Errorf("the last columns are %s", text)
	}
	if got, _ = statsTable([]serviceStats{{}}); strings.Join(got[0], " ") != "GROUP SCHEDULED DELAYED RETRYING FAILED AGE OF NEXT INSTANCES PAUSED" {
		t.Errorf("without such messages, the columns are %q", got[0])
	}
	var problems []string
	for _, f := range (doctor{}).checkStats(stats, nil) {
		if f.Status == severityProblem {
			problems = append(problems, f.Detail)
		}
	}
	const want = "group ledger has keys that wait behind a failed message: 1; group ledger has permanently failed messages: 1; " +
		"group mail has 24 parked messages in the broker"
	if got := strings.Join(problems, "; "); got != want {
		t.Errorf("problems: %s", got)
	}
}

func TestCountThatHasStoppedIsALowerBound(t *testing.T) {
	t.Parallel()
	c := change{noun: "message", lowerBound: true}
	if got := c.describe(operator.MostCounted); got != "at least 10000 messages" {
		t.Errorf("the count is described as %q", got)
	}
}
