package pulsar

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

const (
	// dropsUnread is part of each risk that Config.AllowLoss accepts.
	dropsUnread   = " drops unread messages "
	ttlRisk       = "a message TTL" + dropsUnread + "after %d s"
	sizeQuotaRisk = "a backlog quota" + dropsUnread + "beyond %d bytes"
	ageQuotaRisk  = "a backlog quota" + dropsUnread + "after %d s"
)

var errDropsUnread = errors.New("remove the TTL with pulsar-admin namespaces set-message-ttl --messageTTL 0, " +
	"and give each quota the policy producer_request_hold with set-backlog-quota, or use pulsar-admin topicPolicies if the topic has its own; " +
	"to accept the loss, set pulsar.Config.AllowLoss")

// requireKeeping refuses a topic whose policies drop unread messages. It accepts one that does not exist,
// or whose policies the role may not read. A topic that has passed is left to Audit.
func (s *shared) requireKeeping(ctx context.Context, topic string) error {
	if _, passed := s.keeping.Load(topic); passed || s.cfg.AllowLoss || s.admin == nil {
		return nil
	}
	drops, err := s.admin.droppingPolicies(ctx, topic)
	switch {
	case isMissing(err):
		return nil
	case err != nil && httpStatus(err) != http.StatusForbidden:
		return err
	case len(drops) > 0:
		return fmt.Errorf("in %s, %s: %w", s.fullName(topic), strings.Join(drops, ", and "), errDropsUnread)
	}
	s.keeping.Store(topic, nil)
	return nil
}

// readPolicies reads those that apply to a topic, whether it, its namespace or the broker sets them.
func (a *admin) readPolicies(ctx context.Context, topic string, results map[string]any) error {
	for policy, result := range results {
		// A broker without policies for single topics does not allow asking for maxMessageSize.
		if err := a.onTopic(ctx, http.MethodGet, topic, policy+"?applied=true", result); err != nil && httpStatus(err) != http.StatusMethodNotAllowed {
			return err
		}
	}
	return nil
}

// droppingPolicies describes the TTL and the quotas that drop a topic's unread messages.
func (a *admin) droppingPolicies(ctx context.Context, topic string) (drops []string, _ error) {
	var ttl int
	var quotas map[string]struct {
		LimitSize, LimitTime int64
		Policy               string
	}
	if err := a.readPolicies(ctx, topic, map[string]any{"messageTTL": &ttl, "backlogQuotaMap": &quotas}); err != nil {
		return nil, err
	}
	const evicts = "consumer_backlog_eviction"
	if ttl > 0 {
		drops = append(drops, fmt.Sprintf(ttlRisk, ttl))
	}
	if size := quotas["destination_storage"]; size.Policy == evicts && size.LimitSize >= 0 {
		drops = append(drops, fmt.Sprintf(sizeQuotaRisk, size.LimitSize))
	}
	if age := quotas["message_age"]; age.Policy == evicts && age.LimitTime > 0 {
		drops = append(drops, fmt.Sprintf(ageQuotaRisk, age.LimitTime))
	}
	return drops, nil
}

// quotaRisks is for a role that may not read policies. The statistics have the limits of a quota,
// but not what the broker does when one is reached.
func (s partitionStats) quotaRisks() (risks []string) {
	const condition = ", if its policy is consumer_backlog_eviction"
	if s.BacklogQuotaLimitSize > 0 {
		risks = append(risks, fmt.Sprintf(sizeQuotaRisk+condition, s.BacklogQuotaLimitSize))
	}
	if s.BacklogQuotaLimitTime > 0 {
		risks = append(risks, fmt.Sprintf(ageQuotaRisk+condition, s.BacklogQuotaLimitTime))
	}
	return risks
}

// policyRisks describes all policies of a topic that can lose or refuse messages.
func (a *admin) policyRisks(ctx context.Context, topic string, maxMessageBytes int) ([]string, error) {
	var (
		maxSize     int
		retention   struct{ RetentionTimeInMinutes, RetentionSizeInMB int64 }
		persistence struct{ BookkeeperAckQuorum int }
		inactive    struct {
			DeleteWhileInactive     bool
			InactiveTopicDeleteMode string
		}
	)
	risks, err := a.droppingPolicies(ctx, topic)
	if err != nil {
		return nil, err
	}
	results := map[string]any{"retention": &retention, "persistence": &persistence, "maxMessageSize": &maxSize, "inactiveTopicPolicies": &inactive}
	if err := a.readPolicies(ctx, topic, results); err != nil {
		return nil, err
	}
	note := func(applies bool, risk string) {
		if applies {
			risks = append(risks, risk)
		}
	}
	note(inactive.DeleteWhileInactive && inactive.InactiveTopicDeleteMode == "delete_when_subscriptions_caught_up",
		"an inactive topic is deleted with the subscriptions of stopped groups, which then miss messages")
	note(retention.RetentionTimeInMinutes == 0 && retention.RetentionSizeInMB == 0,
		"the retention is 0, so a new group misses what was sent before its first start")
	note(persistence.BookkeeperAckQuorum == 1, "a message is confirmed when one bookie has it")
	note(maxSize > 0 && maxSize < maxMessageBytes,
		fmt.Sprintf("a maxMessageSize of %d bytes is below Config.MaxMessageBytes, so larger messages and batches are never confirmed", maxSize))
	return risks, nil
}
