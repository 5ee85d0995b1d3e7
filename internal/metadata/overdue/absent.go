package overdue

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// report is the part of operator.Instance that says which subscriptions an instance has.
type report struct {
	Version       string   `json:"version"`
	AlsoVersions  []string `json:"also_versions"`
	Subscriptions []struct {
		Group string `json:"group"`
		Name  string `json:"name"`
	} `json:"subscriptions"`
}

// withoutInstance returns the defined subscriptions that no instance has, although their group runs. A group
// without any instance is late like any other, because that is what an outage looks like.
func withoutInstance(ctx context.Context, store storage.Storage, version string, backlogs []storage.Waiting) (absent []Subscription) {
	if !slices.ContainsFunc(backlogs, func(w storage.Waiting) bool { return w.Overdue >= metadata.SyncInterval }) {
		return nil
	}
	groups, _ := groupdef.All(ctx, store)
	reports, _ := metadata.Open[report](store, metadata.Instances).All(ctx)
	runningGroups, running := map[string]bool{}, map[Subscription]bool{}
	for _, in := range reports {
		if in.Version != version && !slices.Contains(in.AlsoVersions, version) {
			continue
		}
		for _, s := range in.Subscriptions {
			runningGroups[s.Group] = true
			running[Subscription{s.Group, s.Name}] = true
		}
	}
	for _, g := range groups {
		for _, s := range g.Subscriptions {
			if id := (Subscription{g.Name, s.Name}); g.Version == version && runningGroups[g.Name] && !running[id] {
				absent = append(absent, id)
			}
		}
	}
	return absent
}
