// Package format14 extends the application of the upgrade tests with what 0.14.0 first stored: removed topics, groups'
// queues, claims of schedules, senders' notes, unfinished replays, the format in reports, and NATS's pass. It must
// compile against that release.
package format14

import (
	"context"
	"encoding/json"
	"errors"
	"os"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format13"
	"github.com/capbus/gocap/operator"
)

// Features implements service.Features.
type Features struct{ *format13.Features }

// New returns the features for one instance.
func New() *Features { return &Features{format13.New()} }

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	switch c.Op {
	case "replay": // the reply is the number of replayed messages
		done, err := replay(ctx, bus, nil)
		if err == nil {
			reply.State, err = json.Marshal(done)
		}
		return err
	case "replay and exit":
		_, err := replay(ctx, bus, operator.ProgressFunc(exitAfterAChange))
		return errors.Join(err, errors.New("the replay has changed no row"))
	}
	return f.Features.Execute(ctx, bus, c, reply)
}

func replay(ctx context.Context, bus *cap.Bus, progress operator.Progress) (done int, _ error) {
	op, err := bus.Operator()
	if err != nil {
		return 0, err
	}
	result, err := op.Replay(ctx, operator.Filter{Box: operator.Received, Group: "plain"}, operator.Bulk{ConfirmReplay: true, Progress: progress})
	return result.Done, err
}

func exitAfterAChange(soFar operator.Result) {
	if soFar.Done > 0 {
		os.Exit(0)
	}
}
