// Package format11 extends the application of the upgrade tests with what 0.11.0 first stored: the ids of cap.IDFor,
// and the running messages, busy workers and limits in an instance's report. It must compile against that release.
package format11

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format10"
	"github.com/capbus/gocap/operator"
)

// Features implements service.Features.
type Features struct{ *format10.Features }

// New returns the features for one instance.
func New() *Features { return &Features{format10.New()} }

// Job is the reply to the command "publish job".
type Job struct {
	ID        string
	Duplicate bool // Publish has returned cap.ErrDuplicate
}

// Usage is the reply to the command "usage". It describes the subscription of the plain group.
type Usage struct {
	Workers     operator.Workers
	RunningRows []string // the ids of the inbox rows in the instances' RunningRows
	Marked      []string // the ids of the rows that MarkRunning marks
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) (err error) {
	switch c.Op {
	case "publish job": // the arguments are the parts of its id
		reply.State, err = publishJob(ctx, bus, c.Events[0], c.Args)
	case "usage":
		reply.State, err = usage(ctx, bus)
	default:
		err = f.Features.Execute(ctx, bus, c, reply)
	}
	return err
}

func publishJob(ctx context.Context, bus *cap.Bus, e service.Event, parts []string) (json.RawMessage, error) {
	const topic = "plain.event"
	id := cap.IDFor(topic, parts...)
	err := bus.Publish(ctx, cap.NoTx, topic, e, cap.WithHeader("name", e.Name), cap.WithID(id))
	duplicate := errors.Is(err, cap.ErrDuplicate)
	if err != nil && !duplicate {
		return nil, err
	}
	return json.Marshal(Job{ID: id, Duplicate: duplicate})
}

func usage(ctx context.Context, bus *cap.Bus) (json.RawMessage, error) {
	op, err := bus.Operator()
	if err != nil {
		return nil, err
	}
	stats, statsErr := op.Stats(ctx)
	rows, listErr := service.List(ctx, bus)
	if err := errors.Join(statsErr, listErr); err != nil {
		return nil, err
	}
	if err := op.MarkRunning(ctx, rows...); err != nil {
		return nil, err
	}
	u := Usage{Workers: stats.Workers(operator.SubscriptionID{Group: "plain", Subscriber: "plain.*"})}
	for _, in := range stats.Instances {
		for _, attempt := range in.RunningRows {
			u.RunningRows = append(u.RunningRows, attempt.IDs...)
		}
	}
	for _, m := range rows {
		if m.Running {
			u.Marked = append(u.Marked, m.ID)
		}
	}
	return json.Marshal(u)
}
