package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format13"
	"github.com/capbus/gocap/integration/upgrade/service/format6"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// refusedMove is part of the error of a start that would move a handler beside 0.13.0.
const refusedMove = "in separate rollouts"

// refuseSixthCopy lets only five rows into the shared order.
const refuseSixthCopy = `
	CREATE FUNCTION refuse_copy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		IF NEW.subscriber = 'by key' AND (SELECT count(*) FROM cap_received WHERE subscriber = 'by key') >= 5 THEN
			RAISE 'the disk is full' USING ERRCODE = 'disk_full';
		END IF;
		RETURN NEW;
	END $$`

// withOrder returns the configuration of an instance whose keyed handler is in a shared order, or in none for "".
func withOrder(cfg service.Config, order string) service.Config {
	cfg.Order = order
	cfg.WithoutRelated = true
	return cfg
}

func eventsOfOneKey(prefix string, n int) (events []service.Event) {
	for i := range n {
		events = append(events, service.Event{Name: fmt.Sprint(prefix, " ", i), Key: "k"})
	}
	return events
}

// finishesInterruptedMove kills the release while it copies a key's rows into a shared order. The oldest rows then
// have the highest seq. The working tree continues with the given order.
func finishesInterruptedMove(order string) scenario {
	return func(t *testing.T, d *deployment, oldProgram, newProgram string) {
		t.Helper()
		events := append([]service.Event{{Name: "key-1", Key: "k"}}, eventsOfOneKey("behind", 15)...)
		first := start(t, oldProgram, "first", d.withFaultyHandlers())
		first.do("publish", events...)
		first.awaitReceived(events[len(events)-1], operator.Scheduled)
		first.stop()

		must(t, d.db.Exec(refuseSixthCopy).Error)
		must(t, d.db.Exec("CREATE TRIGGER refuse_copy BEFORE INSERT ON cap_received FOR EACH ROW EXECUTE FUNCTION refuse_copy()").Error)
		copying := launch(t, oldProgram, "copying", withOrder(d.withFaultyHandlers(), format6.ByKey))
		copying.begin("start") // it may not return before the rows have moved
		testwait.Eventually(t, "five rows are copied", func() bool {
			return d.count(d.db.Table("cap_received").Where("subscriber = ?", format6.ByKey)) == 5
		})
		copying.kill()
		must(t, d.db.Exec("DROP TRIGGER refuse_copy ON cap_received").Error)

		current := launch(t, newProgram, "new", withOrder(d.cfg, order))
		later := eventsOfOneKey("later", 5)
		current.do("publish", later...)
		testwait.Eventually(t, "the report of the killed instance has expired", func() bool {
			reply := current.exchange(service.Command{Op: "start"})
			if reply.Error != "" && !strings.Contains(reply.Error, refusedMove) {
				t.Fatal(reply.Error)
			}
			return reply.Error == ""
		})
		events = append(events, later...)
		wantOneEffectEach(t, events, d.drain(len(events)))
		current.stop()
	}
}

// testRefusedMove has a handler join an order, which must wait until the release has stopped.
func testRefusedMove(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	traffic := &keyedTraffic{d: d}
	old := start(t, oldProgram, "old", d.cfg)
	traffic.publish(keyOrder, old)
	joining := launch(t, newProgram, "joining", withOrder(d.cfg, format6.ByKey))
	if reply := joining.exchange(service.Command{Op: "start"}); !strings.Contains(reply.Error, refusedMove) {
		t.Fatalf("beside the release, the start has the result %q", reply.Error)
	}
	traffic.publish(keyOrder, old)
	old.stop()
	joining.do("start")
	traffic.publish(keyOrder, joining)
	joining.stop()
}

// testSiblingsRollout deploys two subscriptions without an order option whose messages have one key, and rolls them
// back. Each keeps its own order throughout. They have a common one while only the working tree runs.
func testSiblingsRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	cfg := d.with(format13.Siblings)
	var bySubscription []service.Event // with a key for each
	publish := func(running ...*instance) (events []service.Event) {
		for _, in := range running {
			for range 5 {
				for _, op := range []string{"publish", "publish related"} {
					e := service.Event{Name: fmt.Sprint("event-", len(bySubscription)), Key: "k"}
					in.do(op, e)
					events = append(events, e)
					bySubscription = append(bySubscription, service.Event{Name: e.Name, Key: op})
				}
			}
		}
		return events
	}
	check := func() []service.Effect {
		effects := d.drain(len(bySubscription))
		wantOneEffectEach(t, bySubscription, effects)
		return effects
	}

	old := start(t, oldProgram, "old", cfg)
	publish(old)
	current := start(t, newProgram, "new", cfg)
	publish(old, current)
	check()
	publish(old, current)
	old.stop()
	earlier := len(check())

	events := publish(current)
	wantOneEffectEach(t, events, check()[earlier:])

	publish(current)
	old = start(t, oldProgram, "old, restarted", cfg)
	publish(old, current)
	check()
	publish(old, current)
	current.kill()
	publish(old)
	check()
	old.stop()
}
