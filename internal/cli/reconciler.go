package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// maxClockSkew is how far the consumer's clock may be behind the publisher's.
const maxClockSkew = 15 * time.Minute

type differenceKind string

const (
	notSent     differenceKind = "not-sent"
	notReceived differenceKind = "not-received"
	notHandled  differenceKind = "not-handled"
	unknown     differenceKind = "unknown" // not in the inbox, but old enough to have expired
)

// difference is a message that a group is not known to have handled.
type difference struct {
	Kind        differenceKind `json:"finding"`
	MessageID   string         `json:"message_id"`
	Topic       string         `json:"topic"`
	PublishedAt time.Time      `json:"published_at"`
	Group       string         `json:"group,omitempty"`
	// State and LastError are those of the unfinished row, if there is one.
	State     string `json:"state,omitempty"`
	LastError string `json:"last_error,omitempty"`
}

type reconciliation struct {
	Since         time.Time      `json:"since"`
	Until         time.Time      `json:"until"`
	Retention     time.Duration  `json:"retention"`
	Compared      int            `json:"compared"`
	Handled       int            `json:"handled"`
	Differences   []difference   `json:"differences"`
	SkippedTopics map[string]int `json:"skipped_topics,omitempty"`
	SkippedGroups []string       `json:"skipped_groups,omitempty"`
}

// trackedMessage is what is kept in memory for each message of the period.
type trackedMessage struct {
	id, topic string
	addedAt   time.Time
	unsent    *operator.Message
	groups    []string            // that have received it
	unhandled []*operator.Message // its inbox rows that have not succeeded
}

// reconciler joins one scan of an outbox with one scan of an inbox.
type reconciler struct {
	published operator.Filter
	group     string // empty for all
	retention time.Duration

	messages []*trackedMessage
	byID     map[string]*trackedMessage
	// expected has, for each topic of the period, the groups that should handle it. The
	// group "" stands for one whose name is not known.
	expected map[string]map[string]bool
}

// compare reads the outbox first, so that a message that is sent meanwhile does not
// look lost.
func (r *reconciler) compare(ctx context.Context, publisher, consumer database) (reconciliation, error) {
	if err := r.readOutbox(ctx, publisher); err != nil {
		return reconciliation{}, fmt.Errorf("read the outbox: %w", err)
	}
	if err := r.readInbox(ctx, consumer); err != nil {
		return reconciliation{}, fmt.Errorf("read the inbox: %w", err)
	}
	instances, err := consumer.Instances(ctx)
	if err != nil {
		return reconciliation{}, fmt.Errorf("read the subscriptions: %w", err)
	}
	report := reconciliation{
		Since: r.published.AddedFrom.UTC(), Until: r.published.AddedBefore.UTC(), Retention: r.retention,
		Differences: []difference{}, SkippedTopics: map[string]int{}, SkippedGroups: r.expectSubscriptions(instances),
	}
	for _, m := range r.messages {
		differences := r.differences(m)
		if len(differences) == 0 && len(r.expected[m.topic]) == 0 {
			report.SkippedTopics[m.topic]++
			continue
		}
		report.Compared++
		if len(differences) == 0 {
			report.Handled++
		}
		report.Differences = append(report.Differences, differences...)
	}
	return report, nil
}

func (r *reconciler) readOutbox(ctx context.Context, db database) error {
	r.byID = map[string]*trackedMessage{}
	r.expected = map[string]map[string]bool{}
	for row, err := range db.messages(ctx, r.published, operator.Page{Limit: storage.MaxPage, Oldest: true}) {
		if err != nil {
			return err
		}
		if row.State == operator.Delayed && row.DueAt.After(r.published.AddedBefore) {
			continue
		}
		m := &trackedMessage{id: row.ID, topic: row.Topic, addedAt: row.AddedAt}
		if row.State != operator.Succeeded {
			m.unsent = row
		}
		r.messages = append(r.messages, m)
		r.byID[m.id] = m
		if r.expected[m.topic] == nil {
			r.expected[m.topic] = map[string]bool{}
		}
	}
	return nil
}

// readInbox reads up to the present, because a message can arrive at any later time.
func (r *reconciler) readInbox(ctx context.Context, db database) error {
	f := operator.Filter{Box: operator.Received, Group: r.group, Topic: r.published.Topic, AddedFrom: r.published.AddedFrom.Add(-maxClockSkew)}
	for row, err := range db.messages(ctx, f, operator.Page{Limit: storage.MaxPage}) {
		if err != nil {
			return err
		}
		if row.State == operator.Succeeded {
			r.retention = min(r.retention, row.ExpiresAt.Sub(row.AddedAt))
		}
		if groups := r.expected[row.Topic]; groups != nil {
			groups[row.Group] = true
		}
		if m := r.byID[row.MessageID]; m != nil && m.topic == row.Topic {
			m.groups = append(m.groups, row.Group)
			if row.State != operator.Succeeded {
				m.unhandled = append(m.unhandled, row)
			}
		}
	}
	return nil
}

// expectSubscriptions adds the groups that have received nothing of a topic. It returns
// those that cannot be compared because they have no inbox.
func (r *reconciler) expectSubscriptions(instances []operator.Instance) (skipped []string) {
	noInbox := map[string]bool{}
	for topic, groups := range r.expected {
		for _, in := range instances {
			for _, sub := range in.Subscriptions {
				switch {
				case r.group != "" && sub.Group != r.group, !transport.Match(sub.Topic, topic):
				case sub.BrokerRetry:
					noInbox[sub.Group] = true
					delete(groups, sub.Group)
				default:
					groups[sub.Group] = true
				}
			}
		}
		if r.published.Topic != "" && len(groups)+len(noInbox) == 0 {
			groups[r.group] = true
		}
	}
	return slices.Sorted(maps.Keys(noInbox))
}

func (r *reconciler) differences(m *trackedMessage) (list []difference) {
	add := func(kind differenceKind, group string, row *operator.Message) {
		d := difference{Kind: kind, MessageID: m.id, Topic: m.topic, PublishedAt: m.addedAt, Group: group}
		if row != nil {
			d.State = row.State.String()
			d.LastError = lasterror.Text(row.LastError)
		}
		list = append(list, d)
	}
	if m.unsent != nil && r.group == "" && len(r.expected[m.topic]) == 0 {
		add(notSent, "", m.unsent)
	}
	for _, row := range m.unhandled {
		add(notHandled, row.Group, row)
	}
	for _, group := range slices.Sorted(maps.Keys(r.expected[m.topic])) {
		switch {
		case slices.Contains(m.groups, group):
		case m.unsent != nil:
			add(notSent, group, m.unsent)
		case time.Since(m.addedAt) >= r.retention-min(maxClockSkew, r.retention/10):
			add(unknown, group, nil)
		default:
			add(notReceived, group, nil)
		}
	}
	return list
}
