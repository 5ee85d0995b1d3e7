package upgrade

import (
	"testing"
	"time"

	"github.com/capbus/gocap/integration/upgrade/service"
)

// testExpiry has one version apply the lifetimes that the other has published, and read the expired row.
func testExpiry(t *testing.T, d *deployment, publisherProgram, subscriberProgram string) {
	t.Helper()
	late, timely := service.Event{Name: "late", Delay: time.Second}, service.Event{Name: "timely", Delay: day}
	publisher := launch(t, publisherProgram, "publisher", d.cfg)
	publisher.do("publish with lifetime", late)
	publisher.do("publish with lifetime", timely)
	<-time.After(late.Delay) // a slow machine only makes it later

	subscriber := start(t, subscriberProgram, "subscriber", d.cfg)
	wantOneEffectEach(t, []service.Event{timely}, d.drain(1))
	for _, in := range d.readers(subscriber, publisher) {
		expired := 0
		for _, row := range in.do("list").Rows {
			if row.Expired {
				expired++
			}
		}
		if expired != 1 {
			t.Errorf("the %s lists %d expired rows, want 1", in.name, expired)
		}
	}
	subscriber.stop()
}
