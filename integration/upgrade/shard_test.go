package upgrade

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// testShards has one version forward the messages that the other has left in the home inbox.
func testShards(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	dsn := harness.NewDSN(t, "postgres")
	home := openStore(t, "postgres", dsn).DB()
	waiting := func() int { return d.count(home.Table("cap_received").Where("expires_at IS NULL")) }
	startShards := service.Command{Op: "start shards", Args: []string{dsn}}
	events := []service.Event{{Name: "handled", Key: "k"}, {Name: "plain"}, {Name: "head", Key: "k"}, {Name: "behind", Key: "k"}, {Name: "later", Key: "k"}}

	first := launch(t, firstProgram, "first", d.cfg)
	first.send(startShards)
	first.do("publish", events[0])
	d.drain(1)
	first.do("fail lookups")
	first.do("publish", events[1:4]...)
	testwait.Eventually(t, "the home inbox has the messages", func() bool { return waiting() >= 3 })
	first.kill()

	second := launch(t, secondProgram, "second", d.cfg)
	second.do("publish", events[4])
	second.send(startShards)
	d.sendAgain(second, events[0])
	d.drain(len(events))
	testwait.Eventually(t, "the home inbox is drained", func() bool { return waiting() == 0 })
	wantOneEffectEach(t, events, d.drain(len(events)))
}
