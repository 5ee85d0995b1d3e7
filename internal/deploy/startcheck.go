package deploy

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
func (d *Deployer) checkProgram(ctx context.Context) (*startState, error) {
	bounded, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	s := new(startState)
	var err error
	if s.peers, err = d.readPeers(bounded); err == nil {
		s.known, err = metadata.Open[metadata.KnownGroup](d.cfg.Storage, metadata.KnownGroups).All(bounded)
	}
	if err == nil {
		s.groups, err = groupdef.All(bounded, d.cfg.Storage)
	}
	if err != nil {
		return nil, fmt.Errorf("storage: %w", err)
	}
	drafts := groupdef.Groups{}
	for _, group := range slices.Sorted(maps.Keys(d.program)) {
		drafts[group] = cmp.Or(s.find(d.cfg.Self.Version, group), &groupdef.Group{Version: d.cfg.Self.Version, Name: group}).Clone()
		if err := d.completeAndCheck(ctx, drafts[group], s); err != nil {
			return nil, err
		}
	}
	if err := d.checkGroups(drafts, s); err != nil {
		return nil, err
	}
	if err := d.checkOtherDatabase(ctx, s); err != nil {
		return nil, err
	}
	if o, ok := d.cfg.Transport.(orderObserver); ok && extendsOrder(d.cfg.Consumer.Routes(), s.peers) {
		o.OrderExtended()
	}
	return s, nil
}

// completeAndCheck adds to a definition what is known from elsewhere, and then compares it with the program.
func (d *Deployer) completeAndCheck(ctx context.Context, g *groupdef.Group, s *startState) error {
	if g.Revision == 0 {
		d.inherit(g, s)
	}
	if d.checkDefinition(g, s) == nil {
		return nil
	}
	if err := d.addOwnWithRows(ctx, g); err != nil {
		return err
	}
	return d.checkDefinition(g, s)
}

func (d *Deployer) checkDefinition(g *groupdef.Group, s *startState) error {
	for _, other := range s.groups {
		served := other.Version == d.cfg.Self.Version || slices.Contains(d.cfg.Self.AlsoVersions, other.Version)
		if !served || other.Name == g.Name {
			continue
		}
		if err := g.CheckMove(d.program, other); err != nil {
			return err
		}
	}
	return g.CheckNames(d.program)
}
