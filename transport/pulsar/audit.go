package pulsar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// errPoliciesDenied names no request, so that every audit reports the same risk.
var errPoliciesDenied = errors.New("only an administrator of the tenant may read policies")

// audit remembers the topics in use, and what was found out about them.
type audit struct {
	auditor     *broker.Auditor
	optionRisks func() []string
	misspelled  atomic.Pointer[string] // the risk that checkTopic has found

	mu      sync.Mutex
	topics  map[string]topicRisks
	expired map[subscription]int64 // the declared subscriptions, and their counts of expired messages
	seenOn  map[subscription]int   // the number of partitions, when all were last seen to have it

	unchecked map[subscription]bool // those that Declare has yet to find or create
	resuming  bool                  // a call of Declare has failed and left some of them
}

type topicRisks struct {
	risks   []string
	checked time.Time
}

func newAudit(cfg Config) *audit {
	return &audit{
		auditor: &broker.Auditor{Logger: cfg.Logger, Interval: cfg.RefreshInterval}, optionRisks: sync.OnceValue(cfg.optionRisks),
		topics: map[string]topicRisks{}, expired: map[subscription]int64{}, seenOn: map[subscription]int{}, unchecked: map[subscription]bool{},
	}
}

// watch adds an existing subscription, or only its topic if it has no name.
func (a *audit) watch(s subscription) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.topics[s.topic]; !known {
		a.topics[s.topic] = topicRisks{}
	}
	if _, known := a.expired[s]; !known && s.name != "" {
		a.expired[s] = 0
	}
	delete(a.unchecked, s)
	a.resuming = a.resuming && len(a.unchecked) > 0
}

// beginDeclare returns the topics on which a subscription must be checked. Those are normally all,
// because an operator may have deleted it. After a failure, the bus declares all its groups again, and
// under a rate limit it would never finish unless the subscriptions that it has checked were left out.
func (a *audit) beginDeclare(name string, topics []string) (check []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, topic := range topics {
		s := subscription{topic, name}
		if _, known := a.expired[s]; !a.resuming || !known || a.unchecked[s] {
			a.unchecked[s] = true
			check = append(check, topic)
		}
	}
	return check
}

func (a *audit) declareFailed() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.resuming = len(a.unchecked) > 0
}

// expected returns the declared subscriptions of a topic, and how many of its partitions must have each.
// Later partitions may be new. It is called before the statistics are read.
func (a *audit) expected(topic string) map[subscription]int {
	a.mu.Lock()
	defer a.mu.Unlock()
	partitions := map[subscription]int{}
	for s := range a.expired {
		if s.topic == topic {
			partitions[s] = a.seenOn[s]
		}
	}
	return partitions
}

// observe remembers the partitions of a subscription that all of them have.
func (a *audit) observe(s subscription, stats topicStats) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if stats.keeps(s.name) {
		a.seenOn[s] = len(stats)
	}
}

// checkSubscription reports the losses of a subscription that expected has returned.
func (a *audit) checkSubscription(ctx context.Context, s subscription, partitions int, stats topicStats) {
	var expired int64
	var deleted []int
	exists := false
	for i, partition := range stats {
		expired += partition.Subscriptions[s.name].TotalMsgExpired
		if partition.Subscriptions[s.name].IsDurable {
			exists = true
		} else if i < partitions {
			deleted = append(deleted, i)
		}
	}
	a.mu.Lock()
	before := a.expired[s]
	a.expired[s] = expired
	a.mu.Unlock()
	if !exists {
		a.auditor.Lost(ctx, "subscription %s of topic %s was deleted with its backlog; %s", s.name, s.topic, broker.ResendAdvice)
	} else if len(deleted) > 0 {
		a.auditor.Lost(ctx, "subscription %s of topic %s was deleted with its backlog from the partitions %v; %s", s.name, s.topic, deleted, broker.ResendAdvice)
	}
	if expired > before { // the count starts again when a broker loads the topic
		a.auditor.LostMore(ctx, s.topic+"/"+s.name,
			fmt.Sprintf("messages of topic %s expired before subscription %s got them (at least %d); remove the message TTL", s.topic, s.name, expired))
	}
}

// Audit implements transport.Auditor for the topics that this transport has declared or sent to.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	if t.usable() != nil {
		return transport.Findings{}
	}
	found := t.audit.auditor.Audit(ctx, t.inspect)
	found.Risks = append(found.Risks, t.audit.optionRisks()...)
	if risk := t.audit.misspelled.Load(); risk != nil {
		found.Risks = append(found.Risks, *risk)
	}
	return found
}

// inspect begins with the topics that have waited longest, because the time may not suffice for all.
func (s *shared) inspect(ctx context.Context) ([]string, error) {
	if s.admin == nil {
		return s.audit.auditor.Settings("Pulsar discards messages that have no subscription, and its policies are not checked (Config.WithoutAdmin)"), nil
	}
	a := s.audit
	a.mu.Lock()
	topics := slices.SortedFunc(maps.Keys(a.topics), func(x, y string) int { return a.topics[x].checked.Compare(a.topics[y].checked) })
	a.mu.Unlock()
	var failure error
	for some := range slices.Chunk(topics, maxAdminRequests/2) { // senders need requests too
		failure = cmp.Or(failure, cmp.Or(concurrently(some, func(topic string) error { return s.inspectTopic(ctx, topic) })...))
	}
	var expiration int
	err := s.admin.do(ctx, http.MethodGet, "namespaces/"+s.cfg.Namespace+"/subscriptionExpirationTime", &expiration)
	risks := a.risks(s.cfg.AllowLoss)
	if expiration > 0 {
		risks = append(risks, fmt.Sprintf("the namespace deletes a subscription with its backlog after %d minutes without a consumer", expiration))
	}
	if httpStatus(err) == http.StatusForbidden {
		err = errPoliciesDenied
	}
	return a.auditor.Settings(risks...), cmp.Or(failure, err)
}

func (s *shared) inspectTopic(ctx context.Context, topic string) error {
	declared := s.audit.expected(topic)
	stats, err := s.admin.stats(ctx, topic)
	if err != nil {
		return err
	}
	for sub, partitions := range declared {
		s.audit.checkSubscription(ctx, sub, partitions, stats)
		s.audit.observe(sub, stats)
	}
	var risks []string
	if len(stats) > 0 {
		risks, err = s.admin.policyRisks(ctx, topic, s.cfg.MaxMessageBytes)
	}
	s.audit.mu.Lock()
	defer s.audit.mu.Unlock()
	if httpStatus(err) == http.StatusForbidden {
		risks = stats[0].quotaRisks()
		err = errPoliciesDenied
	} else if err != nil {
		risks = s.audit.topics[topic].risks
	}
	s.audit.topics[topic] = topicRisks{risks, time.Now()}
	return err
}

// risks lists each risk once, with the topics that have it.
func (a *audit) risks(allowLoss bool) (all []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	topics := map[string][]string{}
	for topic, found := range a.topics {
		for _, risk := range found.risks {
			topics[risk] = append(topics[risk], topic)
		}
	}
	for _, risk := range slices.Sorted(maps.Keys(topics)) {
		where := "topic " + slices.Min(topics[risk])
		if more := len(topics[risk]) - 1; more > 0 {
			where += fmt.Sprintf(" and %d more", more)
		}
		setting := transport.Setting{Name: risk, Accepted: allowLoss && strings.Contains(risk, dropsUnread)}
		all = append(all, a.auditor.Setting(risk+" ("+where+")", setting))
	}
	return all
}
