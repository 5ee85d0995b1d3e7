package jobs

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestAPIKeepsItsJobsDuringACutover(t *testing.T) {
	t.Parallel()
	store := memstore.New(memstore.Config{})
	next := memqueue.New(memqueue.Config{})
	leaving := func(o *cap.Options) {
		o.Transport = cutover.New(cutover.Config{SendTo: memqueue.New(memqueue.Config{}), AlsoReceive: next})
		o.AllowUnroutable = true
	}
	api := startProcess(t, store, leaving)
	want := publishMixed(t, api, "job", 0, 10)
	testwait.Eventually(t, "the jobs are unroutable", func() bool { return len(api.Health(t.Context()).Untaken) > 0 })
	j := new(harness.Journal)
	startProcess(t, store, leaving, harness.WithSubscriptions(harness.Subscribe("job", j.Handle)))
	j.Wait(t, len(want))
	j.Exactly(t, want)
}
