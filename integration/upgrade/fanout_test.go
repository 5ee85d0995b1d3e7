package upgrade

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// testRepliesAndBroadcasts has one version find a reply that the other has stored alone. In a rollout, both then get
// every reply and broadcast, whichever of them has received it.
func testRepliesAndBroadcasts(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	ask := func(in *instance, text string) (id string) {
		id = cap.NewID()
		in.send(service.Command{Op: "ask", Args: []string{id, text}})
		return id
	}
	wantReply := func(in *instance, id, text string) {
		if got := in.number("wait for reply", id); got != len(text) {
			t.Errorf("%s got the reply %d to %q", in.name, got, text)
		}
	}
	first := start(t, firstProgram, "first", d.with("fanout"))
	id := ask(first, "stored")
	wantReply(first, id, "stored")
	if !d.rolling {
		first.stop()
	}
	second := start(t, secondProgram, "second", d.with("fanout"))
	wantReply(second, id, "stored")
	if !d.rolling {
		second.stop()
		return
	}

	both := []*instance{first, second}
	for _, sender := range both {
		text := "from the " + sender.name
		id := ask(sender, text)
		sender.send(service.Command{Op: "broadcast", Args: []string{text}})
		for _, in := range both {
			wantReply(in, id, text)
			testwait.Eventually(t, fmt.Sprintf("%s handles the broadcast %q", in.name, text), func() bool {
				return string(in.send(service.Command{Op: "has broadcast", Args: []string{text}}).State) == "true"
			})
		}
	}
	first.stop()
	second.stop()
}
