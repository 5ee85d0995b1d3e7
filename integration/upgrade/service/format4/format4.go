// Package format4 extends the application of the upgrade tests with what 0.4.0 first stored: timers,
// schedules, tenant digests, compacted rows and the layout on Pulsar. It must compile against that release.
package format4

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format3"
	"github.com/capbus/gocap/internal/schedule"
	"github.com/capbus/gocap/storage"
)

// Schedule is the name of the service's schedule, and of its events.
const Schedule = "daily"

// Features implements service.Features.
type Features struct {
	*format3.Features

	store storage.Storage
}

// New returns the features for one instance.
func New() *Features { return &Features{Features: format3.New()} }

// Configure implements service.Features.
func (f *Features) Configure(c service.Config, o *cap.Options) {
	f.store = o.Storage
	o.Timers = c.Timers
	o.TenantHeader = c.TenantHeader
	o.KeepOnlyIDsFor = c.KeepOnlyIDsFor
	if c.Scheduled {
		o.Schedules = []cap.Schedule{{Name: Schedule, Cron: "0 0 * * *", Topic: "plain.event", Payload: service.Event{Name: Schedule}}}
	}
}

// Execute implements service.Features. The arguments for a timer are its tenant and its name.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	switch c.Op {
	case "set timer":
		e := c.Events[0]
		return bus.Publish(cap.ContextWithTenant(ctx, c.Args[0]), cap.NoTx, "plain.event", e, cap.WithTimer(c.Args[1]), cap.WithDelay(e.Delay))
	case "cancel timer":
		cancelled, err := bus.CancelTimer(cap.ContextWithTenant(ctx, c.Args[0]), cap.NoTx, c.Args[1])
		if err == nil && !cancelled {
			err = errors.New("the timer was not found")
		}
		return err
	case "schedule", "set clock":
		return f.onSchedule(ctx, c, reply)
	}
	return f.Features.Execute(ctx, bus, c, reply)
}

// onSchedule replies with the stored state. "set clock" first puts the schedule's clock ahead by
// the event's delay, as captest does, so that a downtime takes no real time.
func (f *Features) onSchedule(ctx context.Context, c service.Command, reply *service.Reply) error {
	table, err := schedule.Open(f.store)
	if err != nil {
		return err
	}
	var state *schedule.State
	if _, err := table.Update(ctx, schedule.Key{Version: "v1", Name: Schedule}, func(s *schedule.State, _ time.Time) bool {
		state = s
		if c.Op != "set clock" {
			return false
		}
		s.Ahead = c.Events[0].Delay
		return true
	}); err != nil {
		return err
	}
	reply.State, err = json.Marshal(state)
	return err
}
