package pulsar

import (
	"fmt"
	"regexp"
	"strings"
)

// Pulsar's clients also accept persistent://tenant/namespace/topic, tenant/namespace/topic and the
// name of a partition. Escaping would make each of those a topic of its own. Only Config.DotNetCAP
// escapes nothing, so only it can resolve a full name.

var partitionSuffix = regexp.MustCompile(partitionMarker + `\d+$`)

// localName removes the transport's namespace from a topic of .NET CAP.
func (s *shared) localName(topic string) string {
	name, qualified := strings.CutPrefix(strings.TrimPrefix(topic, "persistent://"), s.cfg.Namespace+"/")
	if s.cfg.DotNetCAP && qualified && name != "" {
		return name
	}
	return topic
}

// checkTopic refuses a full name that it cannot resolve, and a topic that .NET CAP would not find. It
// records, for Audit, the first topic that Pulsar's clients would take for a partition.
func (t *Transport) checkTopic(topic string) error {
	const remedy = "use the short name of the whole topic, and set Config.Namespace"
	name := t.localName(topic)
	switch {
	case t.cfg.Topic != "":
		return t.checkName(name)
	case t.isFullName(name):
		return fmt.Errorf("the topic %q is a full name, and would share no messages with the Pulsar topic of that name; %s", topic, remedy)
	case !strings.Contains(name, partitionMarker) || !partitionSuffix.MatchString(name): // this runs for every message
		return t.checkName(name)
	}
	if err := t.checkName(name); err != nil {
		return fmt.Errorf("%w; %s", err, remedy)
	}
	if t.audit.misspelled.Load() == nil {
		t.audit.misspelled.Store(new(fmt.Sprintf("the topic %s is stored as %s, so it shares no messages with other Pulsar clients; %s",
			topic, t.fullName(t.pulsarTopic(topic)), remedy)))
	}
	return nil
}

// isFullName leaves other topics with slashes alone, such as home/kitchen/lamp.
func (s *shared) isFullName(topic string) bool {
	if !strings.Contains(topic, "/") {
		return false
	}
	tenant, _, _ := strings.Cut(s.cfg.Namespace, "/")
	inTenant := strings.HasPrefix(topic, tenant+"/") && strings.Count(topic, "/") == 2
	return inTenant || strings.HasPrefix(topic, "public/default/") || strings.HasPrefix(strings.TrimPrefix(topic, "non-"), "persistent://")
}

// spellings returns the topics by their local names. A message can be delivered under only one spelling.
func (s *shared) spellings(topics []string) (map[string]string, error) {
	byName := map[string]string{}
	for _, topic := range topics {
		name := s.localName(topic)
		if other, seen := byName[name]; seen && other != topic {
			return nil, fmt.Errorf("%q and %q are the same Pulsar topic; use one spelling within a group", other, topic)
		}
		byName[name] = topic
	}
	return byName, nil
}
