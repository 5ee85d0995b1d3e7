package capshard_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestFailedMessageRunsAgainInItsShard(t *testing.T) {
	t.Parallel()
	for name, down := range map[string]bool{"directly": false, "through the home inbox": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, id := newService(t), cap.NewID()
				once := cap.WithID(id)
				s.start(subscribe.To("order", func(ctx context.Context, text string) error {
					if err := s.handle(ctx, text); err != nil || text == "good" {
						return err
					}
					return subscribe.Reject(errors.New("refused"))
				}))
				s.publish("b", "bad", once)
				s.want(time.Minute, "b:bad")
				op, err := s.Home().Operator()
				must(t, err)
				_, err = op.Delete(t.Context(), operator.Published, id) // frees the id in the outbox
				must(t, err)
				s.down.Store(down)
				s.publish("b", "good", once)
				pass(10 * time.Second)
				s.down.Store(false)
				s.want(2*time.Minute, "b:good")
			})
		})
	}
}
