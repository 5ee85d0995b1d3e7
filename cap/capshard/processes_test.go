package capshard_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// process returns a service on the databases of s, with a memqueue of its own.
func (s *service) process() *service {
	other := &service{t: s.t, cfg: s.cfg}
	other.cfg.Options.Transport = memqueue.New(memqueue.Config{})
	other.cfg.Options.Registry = &subscribe.Registry{}
	return other
}

func TestHomePassesOnTheJobsThatItsProcessLacks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old := newService(t)
		newer := old.process()
		old.start(subscribe.To("usual", old.handle))
		newer.start(subscribe.To("usual", newer.handle), subscribe.To("order", newer.handle))
		pass(time.Minute)
		old.publish("b", "1")
		newer.want(5*time.Second, "b:1")
	})
}

func TestWorkerProbesAShardForTheJobsOfAnAPI(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		worker := newService(t)
		worker.start(subscribe.To("order", worker.handle))
		api, err := cap.New(cap.Options{Storage: worker.cfg.Shards["b"], Registry: &subscribe.Registry{}, TenantHeader: "tenant"})
		must(t, err)
		wait := time.Second // only a poll finds the first job
		for n := range 10 {
			must(t, api.Publish(cap.ContextWithTenant(t.Context(), "b"), cap.NoTx, "order", fmt.Sprint(n)))
			worker.want(wait, fmt.Sprint("b:", n))
			wait = 130 * time.Millisecond
		}
	})
}

func TestShardPassesOnAReplyToTheAPI(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		api := newService(t)
		api.process().start(subscribe.Reply("order", func(context.Context, string) (string, error) { return "done", nil }))
		api.start(subscribe.Replies("answer"))
		id := cap.NewID()
		api.publish("b", "1", cap.WithID(id), cap.WithReplyTo("answer"))
		if reply, err := cap.WaitReply[string](cap.ContextWithTenant(t.Context(), "b"), api.Home(), "answer", id); reply != "done" {
			t.Fatalf("the reply is %q (%v)", reply, err)
		}
	})
}

func TestProcessesWhoseGroupsMissMessagesAreNoted(t *testing.T) {
	t.Parallel()
	for topic, noted := range map[string]bool{"order": true, "#": true, "mail": false} {
		synctest.Test(t, func(t *testing.T) {
			first := newService(t)
			other := first.process()
			first.start(subscribe.To("order", first.handle))
			other.start(subscribe.To(topic, other.handle, subscribe.Group("mail"), subscribe.Name("mail")))
			if notes := first.Home().Health(t.Context()).Notes; strings.Contains(fmt.Sprint(notes), "shares these tables") != noted {
				t.Errorf("beside a group on %s, the notes are %q", topic, notes)
			}
		})
	}
}
