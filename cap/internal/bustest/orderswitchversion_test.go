package bustest

import (
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestMessageOfANewVersionLetsNoneOfASwitchedOrderOvertake(t *testing.T) {
	t.Parallel()
	inBothSwitches(t, func(s *service, broker func(*cap.Options), before, after subscribe.Option) {
		var j journal
		s.storeOnly(broker, before, updates(0, 300)...)
		s.storeOnly(broker, after, updates(300, 305)...)
		s.start(func(o *cap.Options) {
			if broker != nil {
				broker(o)
			}
			o.Version = "v2"
			o.AlsoVersions = []string{"v1"}
		}, j.products(after)...)
		pass(4 * time.Minute) // the new version's definition no longer has MixedKeys
		s.deliver("other", "deleted other")
		pass(3 * time.Minute)
		calls := slices.DeleteFunc(j.take(), func(text string) bool { return text == "deleted other" })
		if !slices.Equal(calls, updates(0, 305)) {
			s.Errorf("got %d calls with message 300 at index %d, want 305 in order", len(calls), slices.Index(calls, "created 300"))
		}
	})
}
