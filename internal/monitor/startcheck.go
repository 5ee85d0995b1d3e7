package monitor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
)

// startState is what a starting instance has read before it writes anything.
type startState struct {
	peers  []operator.Instance
	known  []metadata.KnownGroup
	groups []*groupdef.Group // of all versions
}

// find returns the stored definition of a group, or nil.
func (s *startState) find(version, name string) *groupdef.Group {
	if i := slices.IndexFunc(s.groups, func(g *groupdef.Group) bool { return g.Version == version && g.Name == name }); i >= 0 {
		return s.groups[i]
	}
	return nil
}

// checkProgram refuses renamed, merged, split and moved subscriptions, and the groups of other tables.
// It writes nothing, so that a refused program leaves no trace.
func (r *Reporter) checkProgram(ctx context.Context) (*startState, error) {
	bounded, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	s := new(startState)
	var err error
	if s.peers, err = r.readPeers(bounded); err == nil {
		s.known, err = metadata.Open[metadata.KnownGroup](r.store, metadata.KnownGroups).All(bounded)
	}
	if err == nil {
		s.groups, err = groupdef.All(bounded, r.store)
	}
	if err != nil {
		return nil, fmt.Errorf("storage: %w", err)
	}
	drafts := groupdef.Groups{}
	for _, group := range slices.Sorted(maps.Keys(r.program)) {
		drafts[group] = cmp.Or(s.find(r.self.Version, group), &groupdef.Group{Version: r.self.Version, Name: group}).Clone()
		if err := r.completeAndCheck(ctx, drafts[group], s); err != nil {
			return nil, err
		}
	}
	if err := r.checkGroups(drafts, s); err != nil {
		return nil, err
	}
	if err := r.checkOtherDatabase(ctx, s); err != nil {
		return nil, err
	}
	if o, ok := r.monitor.Options.Transport.(orderObserver); ok && extendsOrder(r.e.Consumer.Routes(), s.peers) {
		o.OrderExtended()
	}
	return s, nil
}

// completeAndCheck adds to a definition what is known from elsewhere, and then compares it with the program.
func (r *Reporter) completeAndCheck(ctx context.Context, g *groupdef.Group, s *startState) error {
	if g.Revision == 0 {
		r.inherit(g, s)
	}
	if r.checkDefinition(g, s) == nil {
		return nil
	}
	if err := r.addOwnWithRows(ctx, g); err != nil {
		return err
	}
	return r.checkDefinition(g, s)
}

func (r *Reporter) checkDefinition(g *groupdef.Group, s *startState) error {
	for _, other := range s.groups {
		served := other.Version == r.self.Version || slices.Contains(r.self.AlsoVersions, other.Version)
		if !served || other.Name == g.Name {
			continue
		}
		if err := g.CheckMove(r.program, other); err != nil {
			return err
		}
	}
	return g.CheckNames(r.program)
}
