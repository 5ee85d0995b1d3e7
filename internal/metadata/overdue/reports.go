package overdue

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// report and attempt are the parts of operator.Instance and operator.Running that are needed here.
type report struct {
	Version       string    `json:"version"`
	AlsoVersions  []string  `json:"also_versions"`
	Running       []attempt `json:"running"`
	Subscriptions []struct {
		Group       string `json:"group"`
		Name        string `json:"name"`
		Topic       string `json:"topic"`
		HasSiblings bool   `json:"has_siblings"`
	} `json:"subscriptions"`
}

type attempt struct {
	ID         string        `json:"id"`
	Group      string        `json:"group"`
	Subscriber string        `json:"subscriber"`
	Since      time.Time     `json:"since"`
	Timeout    time.Duration `json:"timeout"`
}

func (r report) serves(version string) bool {
	return r.Version == version || slices.Contains(r.AlsoVersions, version)
}

// inbox corrects the backlogs of one version. It reads the reports of the instances when it first needs them.
type inbox struct {
	store    storage.Storage
	version  string
	reports  func() []report              // none after an error
	siblings map[string]*sibling.Programs // by group; see siblingsIn
	// newest is the last page of the whole inbox. With a filter, the storage could have to pass many rows.
	newest func() (storage.Listing, error)
}

func newInbox(ctx context.Context, store storage.Storage, version string) *inbox {
	read := func() []report {
		reports, _ := metadata.Open[report](store, metadata.Instances).All(ctx)
		return reports
	}
	list := func() (storage.Listing, error) {
		return store.List(ctx, storage.Filter{Box: storage.Inbox}, storage.Page{Limit: newestRows})
	}
	return &inbox{store: store, version: version, reports: sync.OnceValue(read), newest: sync.OnceValues(list), siblings: map[string]*sibling.Programs{}}
}

func (in *inbox) siblingsIn(group string) *sibling.Programs {
	if known := in.siblings[group]; known != nil {
		return known
	}
	programs := new(sibling.Programs)
	for _, r := range in.reports() {
		topics := map[string]string{}
		for _, s := range r.Subscriptions {
			if s.HasSiblings && s.Group == group && r.serves(in.version) {
				topics[s.Name] = s.Topic
			}
		}
		programs.Add(topics)
	}
	in.siblings[group] = programs
	return programs
}
