package kafka

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	// safeReplicas lets a topic store each message on two brokers while a third is down.
	safeReplicas = 3
	safeInSync   = 2
	// brokersChoice asks for the cluster's default.replication.factor.
	brokersChoice = -1

	minInSync       = "min.insync.replicas"
	uncleanElection = "unclean.leader.election.enable"
)

// replication is how a new topic is replicated.
type replication struct {
	replicas int16
	configs  map[string]string
}

// topicRequest is a CreateTopics or ValidateCreateTopics of kadm.
type topicRequest func(ctx context.Context, partitions int32, replicas int16, configs map[string]*string, names ...string) (kadm.CreateTopicResponses, error)

// createReplicated creates each topic with the safest replication that the cluster accepts. Only the
// controller knows how many brokers there are, because the metadata omits those that are down.
func (t *Transport) createReplicated(ctx context.Context, names []string) (kadm.CreateTopicResponses, error) {
	choices, err := t.replications(ctx, names[0])
	if err != nil {
		return nil, err
	}
	results := kadm.CreateTopicResponses{}
	for _, choice := range choices {
		created, err := t.requestTopics(ctx, t.admin().CreateTopics, choice, names)
		if err != nil {
			return nil, err
		}
		maps.Copy(results, created)
		names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !refusesSettings(created[name].Err) })
		if len(names) == 0 {
			break
		}
	}
	return results, nil
}

// refusesSettings reports the errors of a small cluster, and of a hosted one that fixes some settings.
func refusesSettings(err error) bool {
	return isAny(err, kerr.InvalidReplicationFactor, kerr.PolicyViolation, kerr.InvalidConfig, kerr.InvalidRequest)
}

// replications returns the choices for a new topic, the safest first. None is weaker than the cluster's
// defaults, as far as the user may see them.
func (t *Transport) replications(ctx context.Context, name string) ([]replication, error) {
	plain := replication{replicas: cmp.Or(t.cfg.Replicas, brokersChoice)}
	if t.cfg.AllowLoss {
		return []replication{plain}, nil
	}
	trial, err := t.requestTopics(ctx, t.admin().ValidateCreateTopics, plain, []string{name})
	if err != nil {
		return nil, err
	}
	defaults := trial[name]
	if errors.Is(defaults.Err, kerr.InvalidReplicationFactor) { // the operator wants more copies than are possible now
		return []replication{plain}, nil
	}
	if t.cfg.Replicas > 0 || defaults.ReplicationFactor >= safeReplicas {
		return []replication{{plain.replicas, safeConfigs(cmp.Or(t.cfg.Replicas, defaults.ReplicationFactor), defaults.Configs)}, plain}, nil
	}
	return []replication{
		{safeReplicas, safeConfigs(safeReplicas, defaults.Configs)},
		{safeReplicas, nil},
		{safeReplicas - 1, safeConfigs(safeReplicas-1, defaults.Configs)},
		{plain.replicas, safeConfigs(defaults.ReplicationFactor, defaults.Configs)},
		plain,
	}, nil
}

// safeConfigs returns what the defaults lack for a confirmed message to outlast a broker, or a power failure of
// the only one. With two replicas, requiring both would stop all sends during each restart.
func safeConfigs(replicas int16, defaults map[string]kadm.Config) map[string]string {
	configs := map[string]string{}
	if replicas <= 1 { // a default that the user may not see is negative
		configs[flushMessages] = "1"
	}
	if unclean := defaults[uncleanElection]; replicas > 1 && unclean.MaybeValue() != "false" {
		configs[uncleanElection] = "false"
	}
	inSync := defaults[minInSync]
	if n, _ := strconv.Atoi(inSync.MaybeValue()); replicas >= safeReplicas && n < safeInSync {
		configs[minInSync] = strconv.Itoa(safeInSync)
	}
	return configs
}

// requestTopics lets Config.TopicConfigs override the settings of r.
func (t *Transport) requestTopics(ctx context.Context, request topicRequest, r replication, names []string) (kadm.CreateTopicResponses, error) {
	partitions := t.cfg.partitionsOf(names[0])
	own := t.cfg.TopicConfigs
	if names[0] == t.patternsTopic() { // which is always created alone
		partitions = 1
		own = map[string]string{"cleanup.policy": "compact"}
	}
	configs := map[string]*string{}
	for _, settings := range []map[string]string{r.configs, own} {
		for setting, value := range settings {
			configs[setting] = &value
		}
	}
	return request(ctx, partitions, r.replicas, configs, names...)
}
