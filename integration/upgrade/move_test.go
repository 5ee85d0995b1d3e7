package upgrade

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format13"
	"github.com/capbus/gocap/integration/upgrade/service/format6"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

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
		current.do("start")
		events = append(events, later...)
		wantOneEffectEach(t, events, d.drain(len(events)))
		current.stop()
	}
}

// testMoveRollout has a handler join an order beside the other version, and leave it in a rollback.
func testMoveRollout(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	traffic := &keyedTraffic{d: d}
	first := start(t, firstProgram, "first", d.cfg)
	traffic.publish(keyOrder, first)
	joining := start(t, secondProgram, "joining", withOrder(d.cfg, format6.ByKey))
	traffic.publish(keyOrder, first, joining)
	first.stop()
	traffic.publish(keyOrder, joining)
	first = start(t, firstProgram, "first, restarted", d.cfg)
	traffic.publish(keyOrder, first, joining)
	joining.stop()
	traffic.publish(keyOrder, first)
	first.stop()
}

// testSiblingsRollout deploys two subscriptions without an order option whose messages have one key, and rolls them
// back. They keep a common order throughout.
func testSiblingsRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	cfg := d.with(format13.Siblings)
	var events []service.Event
	publish := func(running ...*instance) {
		for _, in := range running {
			for range 5 {
				for _, op := range []string{"publish", "publish related"} {
					e := service.Event{Name: fmt.Sprint("event-", len(events)), Key: "k"}
					in.do(op, e)
					events = append(events, e)
				}
			}
		}
	}

	old := start(t, oldProgram, "old", cfg)
	publish(old)
	current := start(t, newProgram, "new", cfg)
	publish(old, current, old, current)
	old.stop()
	publish(current)
	old = start(t, oldProgram, "old, restarted", cfg)
	publish(old, current, old, current)
	current.kill()
	publish(old)
	wantOneEffectEach(t, events, d.drain(len(events)))
	old.stop()
}
