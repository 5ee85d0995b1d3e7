package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Offsets are committed when records are stored. So if a rebalance gave a partition to another
// program's member, that would handle later records while earlier ones wait in the inbox.

// sequentialMark is the user data with which the members of a sequential source join. A client id
// would not identify them, because a service may keep its old one, or have one for each instance.
const sequentialMark = "gocap-sequential"

var errOtherMembers = errors.New("another program has joined the consumer group, so the sequential group waits until that has stopped")

// membership says whose members a consumer group has.
type membership int

const (
	undecided membership = iota // Kafka does not describe members during a rebalance
	onlyOwn                     // or none
	hasOthers
)

// avoidsOthers reports whether a source must not receive beside the other members that its group may have.
func (c Config) avoidsOthers(src transport.Source) bool {
	return src.Sequential && (c.Groups[src.Group] != "" || c.DotNetCAP)
}

// awaitOthers returns once the consumer group has no members of other programs.
func (m *member) awaitOthers(ctx context.Context) error {
	var wait broker.Wait
	defer wait.End()
	for begun := time.Now(); ; {
		found, err := m.membership(ctx)
		if err != nil || found == onlyOwn {
			return err
		}
		if found == hasOthers || time.Since(begun) >= maxSilentFailure {
			wait.Begin(m.src, fmt.Sprintf("consumer group %s has members of another program, which would overtake the ordered messages; "+
				"stop the old instances", m.consumerGroup(m.src.Group)))
		}
		if err := broker.Sleep(ctx, min(500*time.Millisecond, m.cfg.RefreshInterval)); err != nil {
			return err
		}
	}
}

func (m *member) membership(ctx context.Context) (membership, error) {
	if !m.cfg.avoidsOthers(m.src) {
		return onlyOwn, nil
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	name := m.consumerGroup(m.src.Group)
	groups, err := m.admin().DescribeGroups(ctx, name)
	switch g := groups[name]; {
	case g.State == "Dead" || errors.Is(g.Err, kerr.GroupIDNotFound):
		// That is also the answer for a group on the protocol of Kafka 4.
		if m.describeOnNewProtocol(ctx, name).members > 0 {
			return hasOthers, nil
		}
	case err != nil || g.Err != nil:
		return undecided, fmt.Errorf("describe consumer group %s: %w", name, cmp.Or(err, g.Err))
	case len(g.Members) > 0 && g.State != "Stable":
		return undecided, nil
	case slices.ContainsFunc(g.Members, lacksMark):
		return hasOthers, nil
	}
	return onlyOwn, nil
}

func lacksMark(m kadm.DescribedGroupMember) bool {
	joined, ok := m.Join.AsConsumer()
	return !ok || string(joined.UserData) != sequentialMark
}
