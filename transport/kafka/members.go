package kafka

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	defaultClientID = "gocap"
	// memberMark is the user data with which members join a group of Config.Groups, unless they have sequentialMark.
	memberMark = "gocap"
	// classicMember is the type of a member that has joined a group on the protocol of Kafka 4 with the older one.
	classicMember = 0
)

// existingGroup is what the coordinator knows about a group of Config.Groups.
type existingGroup struct {
	name    string
	found   bool
	members int
	hasOwn  bool // a member runs gocap
	unclear bool // a member has our client id, and a rebalance hides its mark
}

func (t *Transport) clientID() string {
	id, _ := t.client.OptValue(kgo.ClientID).(string)
	return id
}

// describeExisting does not rely on a configured client id, which the service may have had before it moved.
func (t *Transport) describeExisting(ctx context.Context, name string) (existingGroup, error) {
	groups, err := t.admin().DescribeGroups(ctx, name)
	g := groups[name]
	if g.State == "Dead" || errors.Is(g.Err, kerr.GroupIDNotFound) {
		return t.describeOnNewProtocol(ctx, name), nil
	}
	return existingGroup{
		name: name, found: true, members: len(g.Members), hasOwn: slices.ContainsFunc(g.Members, runsGocap),
		unclear: g.State != "Stable" && slices.ContainsFunc(g.Members, func(m kadm.DescribedGroupMember) bool { return m.ClientID == t.clientID() }),
	}, cmp.Or(err, g.Err)
}

// describeOnNewProtocol finds a group on the protocol of Kafka 4, which shows no user data.
func (t *Transport) describeOnNewProtocol(ctx context.Context, name string) existingGroup {
	groups, _ := t.admin().DescribeConsumerGroups(ctx, name) // older brokers refuse the request
	g, described := groups[name]
	return existingGroup{
		name: name, found: described && g.Err == nil, members: len(g.Members),
		hasOwn: slices.ContainsFunc(g.Members, func(m kadm.ConsumerGroupMember) bool {
			return m.ClientID == defaultClientID || m.MemberType == classicMember && m.ClientID == t.clientID()
		}),
	}
}

func runsGocap(m kadm.DescribedGroupMember) bool {
	joined, ok := m.Join.AsConsumer()
	return m.ClientID == defaultClientID || ok && slices.Contains([]string{memberMark, sequentialMark}, string(joined.UserData))
}
