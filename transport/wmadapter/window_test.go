package wmadapter_test

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport/internal/broker"
)

// Some subscribers send the next message without waiting for an ack.
func TestWindowIsBoundedInBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const backlog, fitting = 4, 2
		body := make([]byte, broker.WindowBytes/fitting)
		in := make(chan *message.Message, backlog)
		for i := range backlog {
			in <- message.NewMessage(strconv.Itoa(i), body)
		}
		got, _ := receiveFrom(t, in)
		for left := backlog; left > 0; left-- {
			synctest.Wait()
			if want := min(left, fitting); len(got) != want {
				t.Fatalf("with %d messages left, %d are unanswered, want %d", left, len(got), want)
			}
			check(t, (<-got).Ack())
		}
	})
}
