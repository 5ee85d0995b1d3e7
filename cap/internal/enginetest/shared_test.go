package enginetest

import (
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestStartWarnsWhenServicesShareTablesButNotTheirMemqueue(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		group, topic, version string
		sameQueue, warns      bool
	}{
		"another group on the topic": {group: "mail", topic: "order", warns: true},
		"another group's pattern":    {group: "mail", topic: "#", warns: true},
		"another group and topic":    {group: "mail", topic: "mail"},
		"another kind of job":        {topic: "mail"},
		"a replica":                  {topic: "order"},
		"the same queue":             {group: "mail", topic: "order", sameQueue: true},
		"another version":            {group: "mail", topic: "order", version: "v2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var log testrig.LockedBuffer
				first := testrig.Running(t, cap.Options{}, subscribe.To("order", alwaysFails))
				opts := cap.Options{Logger: log.Logger(), Version: c.version, DefaultGroupName: c.group}
				if !c.sameQueue {
					opts.Transport = memqueue.New(memqueue.Config{})
				}
				first.Again(t, opts, subscribe.To(c.topic, testrig.Discard[string], subscribe.Name(c.group+c.topic))).Started(t)
				logged, noted := log.Has("WARN", "shares these tables", "memqueue"), testrig.AnyHas(first.Health(t.Context()).Notes, "shares these tables")
				if logged != c.warns || noted != c.warns {
					t.Errorf("logged %t, noted %t, want %t", logged, noted, c.warns)
				}
			})
		})
	}
}
