// Package format2 extends the application of the upgrade tests with what 0.2.0 first
// stored: sagas, pauses, the audit log, and data on Kafka, NATS and Redis. It may use only
// the public API of that release.
package format2

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
)

// Features implements service.Features.
type Features struct{ service.Format1 }

// OpenTransport implements service.Features.
func (f Features) OpenTransport(b service.Broker) service.Transport {
	const refresh = 250 * time.Millisecond
	switch b.Kind {
	case "kafka":
		return kafka.New(kafka.Config{Brokers: b.Address, Topic: b.Shared, Partitions: 2, SessionTimeout: service.Lease, RefreshInterval: refresh})
	case "nats":
		cfg := nats.Config{URL: b.Address, AckWait: service.Lease, RefreshInterval: refresh}
		// The single server needs this field, which the first releases lack.
		if allowLoss := reflect.ValueOf(&cfg).Elem().FieldByName("AllowLoss"); allowLoss.IsValid() {
			allowLoss.SetBool(true)
		}
		return nats.New(cfg)
	case "redis":
		return redis.New(redis.Config{URL: b.Address, Stream: b.Shared, Lease: service.Lease, RefreshInterval: refresh})
	}
	return f.Format1.OpenTransport(b)
}

// State is what the command "state" replies.
type State struct {
	Sagas  []*sagastate.Saga
	Pauses []operator.Pause
	Audit  []operator.AuditEntry
}

// Execute implements service.Features. The name of each event is the id of a saga, or a group.
func (Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	op, err := bus.Operator()
	if err != nil {
		return err
	}
	op = op.As("upgrade test")
	if c.Op == "state" {
		reply.State, err = state(ctx, op)
		return err
	}
	for _, e := range c.Events {
		var res operator.Result
		switch c.Op {
		case "start saga":
			_, err = definition(SagaName(e.Name)).Start(ctx, bus, cap.NoTx, e.Name, transfer{ID: e.Name})
		case "retry saga":
			res, err = op.RetrySaga(ctx, SagaName(e.Name), e.Name)
		case "resolve saga":
			res, err = op.ResolveSaga(ctx, SagaName(e.Name), e.Name, "debit", "refunded by hand")
		case "pause group":
			res, err = op.Pause(ctx, e.Name, operator.PauseOptions{Reason: "upgrade", Force: true})
		case "resume group":
			res, err = op.Resume(ctx, e.Name)
		default:
			err = fmt.Errorf("unknown command %q", c.Op)
		}
		if err := errors.Join(err, res.Err()); err != nil {
			return err
		}
	}
	return nil
}

func state(ctx context.Context, op *operator.Operator) (json.RawMessage, error) {
	var s State
	var errs [3]error
	s.Sagas, errs[0] = op.Sagas(ctx, operator.SagaFilter{})
	s.Pauses, errs[1] = op.Pauses(ctx)
	s.Audit, errs[2] = op.Audit(ctx, "", operator.DefaultLimit)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	return json.Marshal(s)
}
