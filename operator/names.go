package operator

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/saga/sagastate"
)

// Name is something other than a message that a search has found.
type Name struct {
	Service string   `json:"service,omitempty"`
	Kind    NameKind `json:"kind"`
	Name    string   `json:"name"`
	ID      string   `json:"id,omitempty"` // the business id of a KindSaga
}

// NameKind is what a Name stands for.
type NameKind string

// The kinds. All but sagas and schedules are those that running instances report. Without an instance, topics and
// groups come from the stored messages.
const (
	KindSaga           NameKind = "saga"            // by business id or run
	KindSagaDefinition NameKind = "saga definition" // by name, or by sagastate.Saga.Definition
	KindSchedule       NameKind = "schedule"        // with or without Options.TopicNamePrefix
	KindTopic          NameKind = "topic"
	KindGroup          NameKind = "group"
	KindSubscription   NameKind = "subscription"
	KindVersion        NameKind = "version"
	KindInstance       NameKind = "instance" // by id, host, program or process id
)

func (o *Operator) names(ctx context.Context, text string) (names []Name, err error) {
	instances, err := o.Instances(ctx)
	if err != nil {
		return nil, err
	}
	addAs := func(kind NameKind, name string, candidates ...string) {
		if n := (Name{Service: o.service, Kind: kind, Name: name}); slices.Contains(candidates, text) && !slices.Contains(names, n) {
			names = append(names, n)
		}
	}
	add := func(kind NameKind, candidates ...string) { addAs(kind, text, candidates...) }
	var definitions []string
	for _, in := range instances {
		add(KindVersion, in.Version)
		add(KindVersion, in.AlsoVersions...)
		add(KindInstance, in.ID, in.Host, in.Program, strconv.Itoa(in.PID), fmt.Sprintf("%s@%s (pid %d)", in.Program, in.Host, in.PID))
		for _, s := range in.Subscriptions {
			add(KindTopic, s.Topic)
			add(KindGroup, s.Group)
			if s.Name != s.Topic {
				add(KindSubscription, s.Name)
			}
			if _, rest, ok := strings.Cut("."+s.Topic, ".saga."); ok && strings.Contains(rest, ".") { // see sagastate.ReplyTopic
				name := rest[:strings.LastIndex(rest, ".")]
				definitions = append(definitions, name)
				addAs(KindSagaDefinition, name, name, s.SagaDefinition)
			}
		}
	}
	if len(instances) == 0 {
		links, err := o.links(ctx)
		if err != nil {
			return nil, err
		}
		for _, l := range links {
			if l.Group != "" {
				add(KindTopic, l.topic)
				add(KindGroup, l.Group)
			}
		}
	}
	// A user who may not read the sagas or the schedules can still search the messages, so these errors are left out.
	schedules, _ := o.Schedules(ctx)
	for _, s := range schedules {
		if strings.HasSuffix("."+s.Name, "."+text) {
			addAs(KindSchedule, s.Name, text)
		}
	}
	newest, _ := o.Sagas(ctx, SagaFilter{Limit: sagaSample})
	for _, s := range newest {
		definitions = append(definitions, s.Name)
		addAs(KindSagaDefinition, s.Name, s.Name, s.Definition)
	}
	for _, s := range o.findSagas(ctx, text, definitions) {
		names = append(names, Name{Service: o.service, Kind: KindSaga, Name: s.Name, ID: s.ID})
	}
	return names, ctx.Err()
}

// sagaSample is how many of the newest sagas supply the names whose coordinator is down.
const sagaSample = 20

// findSagas looks for a run, and for a business id under the given names.
func (o *Operator) findSagas(ctx context.Context, text string, names []string) (found []*sagastate.Saga) {
	if s, err := o.SagaOfRun(ctx, text); err == nil {
		found = append(found, s)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if s, err := o.Saga(ctx, name, text); err == nil {
			found = append(found, s)
		}
	}
	return found
}
