package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

const smallPacket = 1 << 20

// newSmallPacketDeployment stores in a MariaDB that accepts only small statements. Its
// queue is on PostgreSQL, which carries larger messages.
func newSmallPacketDeployment(t *testing.T) *deployment {
	t.Helper()
	server := testenv.StartMariaDB(t, fmt.Sprint("max-allowed-packet=", smallPacket))
	must(t, openStore(t, "mariadb", server.DSN).DB().Exec("CREATE DATABASE service").Error)
	d, queue := newService(t, "mariadb", server.DSN+"service"), newDeployment(t, "postgres")
	d.cfg.Broker, d.inspect = queue.cfg.Broker, queue.inspect
	return d
}

// testChunkedBodies has the working tree handle a large message that a release has stored, and the last release do
// the reverse. The publisher is another service.
func testChunkedBodies(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	publisher := start(t, oldProgram, "publisher", service.Config{Database: "sqlite", DSN: harness.SQLitePath(t), Broker: d.cfg.Broker})
	faulty := d.cfg
	faulty.Faulty = true
	rounds := [][2]string{{oldProgram, newProgram}}
	if d.rolling {
		rounds = append(rounds, [2]string{newProgram, oldProgram})
	}
	for round, programs := range rounds {
		var text strings.Builder
		for i := round; text.Len() < 3*smallPacket; i++ {
			fmt.Fprint(&text, i, " ")
		}
		chunks := func() int { return d.count(d.db.Table("cap_chunks")) }
		writer := start(t, programs[0], "writer", faulty)
		before := chunks()
		publisher.do("publish", service.Event{Name: "inbox-retrying", Text: text.String()})
		testwait.Eventually(t, "the message is stored and has failed", func() bool {
			retrying := operator.Filter{Box: operator.Received, States: []operator.State{operator.Retrying}}
			page, err := d.operator.List(t.Context(), retrying, operator.Page{})
			must(t, err)
			return len(page.Messages) == 1 && d.inspect().unacknowledged == 0
		})
		writer.stop()
		if n := chunks() - before; n < 3 {
			t.Fatalf("the message has %d chunks", n)
		}
		reader := start(t, programs[1], "reader", d.cfg)
		if effects := d.drain(round + 1); len(effects) != round+1 || effects[round].Sum != service.Sum(text.String()) {
			t.Errorf("round %d: the handler did not get the whole body once: %+v", round, effects)
		}
		reader.stop()
	}
	publisher.stop()
}
