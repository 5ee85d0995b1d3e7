package pulsar

import (
	"context"
	"fmt"
	"testing"
)

func TestAllowLossAcceptsThePoliciesThatDropUnreadMessages(t *testing.T) {
	t.Parallel()
	for risk, drops := range map[string]bool{
		fmt.Sprintf(ttlRisk, 60): true, fmt.Sprintf(sizeQuotaRisk, 1000): true, fmt.Sprintf(ageQuotaRisk, 60): true,
		"a message is confirmed when one bookie has it": false,
	} {
		for _, allowLoss := range []bool{false, true} {
			a := newAudit(Config{})
			a.topics["a"] = topicRisks{risks: []string{risk}}
			found := a.auditor.Audit(t.Context(), func(context.Context) ([]string, error) { return a.risks(allowLoss), nil })
			if setting := found.Details[risk+" (topic a)"]; setting.Name != risk || setting.Accepted != (allowLoss && drops) {
				t.Errorf("with AllowLoss %t, the findings are %+v", allowLoss, found)
			}
		}
	}
}
