package sqs

import (
	"testing"

	"github.com/capbus/gocap/transport"
)

func TestACauseDisplacesNoAttribute(t *testing.T) {
	t.Parallel()
	headers := map[string]string{transport.HeaderID: "1", transport.HeaderCauseID: "2", transport.HeaderCauseGroup: "billing", "tenant": "acme"}
	got := encodeHeaders(headers, 2)
	if got["tenant"] != "acme" || got[attributeHeaders] != `{"cap-cause-group":"billing","cap-cause-id":"2"}` {
		t.Errorf("got %q", got)
	}
}

func TestAScheduleDisplacesNoAttribute(t *testing.T) {
	t.Parallel()
	headers := map[string]string{transport.HeaderID: "1", transport.HeaderSchedule: "job", transport.HeaderScheduledTime: "noon", "tenant": "acme"}
	got := encodeHeaders(headers, 2)
	if got["tenant"] != "acme" || got[attributeHeaders] != `{"cap-schedule":"job","cap-scheduled-time":"noon"}` {
		t.Errorf("got %q", got)
	}
}
