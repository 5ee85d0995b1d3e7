package capshard_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestFailedMessageRunsAgainInItsShard(t *testing.T) {
	t.Parallel()
	for name, down := range map[string]bool{"directly": false, "through the home inbox": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, once := newService(t), cap.WithID(cap.NewID())
				s.cfg.Options.SucceedMessageExpiredAfter = -1 // frees the id in the outbox
				s.start(subscribe.To("order", func(ctx context.Context, text string) error {
					if err := s.handle(ctx, text); err != nil || text == "good" {
						return err
					}
					return subscribe.Reject(errors.New("refused"))
				}))
				s.publish("b", "bad", once)
				s.want(time.Minute, "b:bad")
				s.down.Store(down)
				s.publish("b", "good", once)
				pass(10 * time.Second)
				s.down.Store(false)
				s.want(2*time.Minute, "b:good")
			})
		})
	}
}
