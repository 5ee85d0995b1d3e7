package operator

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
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

// The kinds. All but sagas are those that running instances report.
const (
	KindSaga           NameKind = "saga" // by business id or run
	KindSagaDefinition NameKind = "saga definition"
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
	add := func(kind NameKind, candidates ...string) {
		if n := (Name{Service: o.service, Kind: kind, Name: text}); slices.Contains(candidates, text) && !slices.Contains(names, n) {
			names = append(names, n)
		}
	}
	var definitions []string
	for _, in := range instances {
		add(KindVersion, in.Version)
		if !in.Unreported {
			add(KindInstance, in.ID, in.Host, in.Program, strconv.Itoa(in.PID))
		}
		for _, s := range in.Subscriptions {
			add(KindTopic, s.Topic)
			add(KindGroup, s.Group)
			if s.Name != s.Topic {
				add(KindSubscription, s.Name)
			}
			if _, rest, ok := strings.Cut("."+s.Topic, ".saga."); ok && strings.Contains(rest, ".") { // see sagastate.ReplyTopic
				definitions = append(definitions, rest[:strings.LastIndex(rest, ".")])
			}
		}
	}
	sagas, definitions, err := o.findSagas(ctx, text, definitions)
	add(KindSagaDefinition, definitions...)
	for _, s := range sagas {
		names = append(names, Name{Service: o.service, Kind: KindSaga, Name: s.Name, ID: s.ID})
	}
	return names, err
}

// findSagas looks for a run, and for a business id under the given names and those of the
// newest sagas, whose coordinator may be down. It also returns all those names.
func (o *Operator) findSagas(ctx context.Context, text string, names []string) (found []*sagastate.Saga, _ []string, err error) {
	const sample = 20
	f := SagaFilter{Limit: sample}
	if _, err := storage.ParseID(text); err == nil {
		f.After = text + "0" // the run itself comes first
	}
	newest, err := o.Sagas(ctx, f)
	if err != nil {
		return nil, nil, err
	}
	for _, s := range newest {
		if names = append(names, s.Name); s.Run == text {
			found = append(found, s)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	for _, name := range names {
		if s, err := o.Saga(ctx, name, text); err == nil {
			found = append(found, s)
		} else if !errors.Is(err, sagastate.ErrNotFound) {
			return nil, nil, err
		}
	}
	return found, names, nil
}
