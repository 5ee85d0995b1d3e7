package sqs

import (
	"context"
	"testing"
)

func TestQueuesWithOneRetentionShareASetting(t *testing.T) {
	t.Parallel()
	tr := New(Config{})
	attributes := map[string]string{"MessageRetentionPeriod": "3600"}
	found := tr.auditor.Audit(t.Context(), func(context.Context) ([]string, error) {
		return append(tr.queueRisks("a", attributes), tr.queueRisks("b", attributes)...), nil
	})
	if len(found.Settings) != 2 {
		t.Fatalf("the findings are %+v", found)
	}
	if a, b := found.Details[found.Settings[0]], found.Details[found.Settings[1]]; a != b || a.Name == "" || a.Accepted {
		t.Errorf("the details are %+v and %+v", a, b)
	}
}
