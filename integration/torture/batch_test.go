package torture

import (
	"context"
	"math/rand/v2"
	"strconv"

	"github.com/capbus/gocap/subscribe"
)

// keyRun lets every second process send runs.
func keyRun(pid int) int { return 1 + pid%2*7 }

// batch has the effects of its messages, and now and then fails as a whole or for one of them.
// A message runs again when another fails, so its attempts are not noted.
func (c *child) batch(ctx context.Context, add effectWriter, list []message) error {
	for _, m := range list {
		c.checkTenant(ctx, m)
		if err := add(batched, m); err != nil {
			return err
		}
	}
	if len(list) > 1 {
		c.notes.add(sharedCommit, strconv.Itoa(len(list)))
	}
	if c.Database != "sqlite" {
		dawdle(ctx)
	}
	if err := mood(); err != nil {
		return err
	}
	return subscribe.BatchErrors{rand.IntN(len(list)): mood()} //nolint:gosec // a lot
}
