package operator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/metadata/sagamarker"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/storage"
)

// ErrSagaCommand means that a failed message was not retried, because its participant would reject it.
var ErrSagaCommand = errors.New("it is a failed command that only its saga can send again; " +
	"retry or resolve the saga, or delete the message if the saga has ended")

// SagaCommands finds those of the messages that Retry refuses with ErrSagaCommand. It returns the sagastate.Saga.Run of
// each by its Message.ID, and ignores the messages of other services.
func (o *Operator) SagaCommands(ctx context.Context, messages ...*Message) (map[string]string, error) {
	var ids []storage.ID
	for _, m := range messages {
		if id, err := storage.ParseID(m.ID); err == nil && m.Service == o.service && m.Box == Received.String() && m.State == Failed {
			ids = append(ids, id)
		}
	}
	runs, err := o.haltedCommands(ctx, ids)
	if err != nil {
		return nil, fmt.Errorf("operator: saga commands: %w", err)
	}
	return runs, nil
}

// refusedCommands returns the failed saga commands among ids that a retry or a requeue must not run again. For other changes
// it returns none.
func (c *change) refusedCommands(ctx context.Context, box Box, ids []storage.ID) (runs map[string]string, err error) {
	if box == Received && (c.action == ActionRetry || c.action == ActionRequeue) {
		runs, err = c.haltedCommands(ctx, ids)
	}
	return runs, err
}

// haltedCommands finds those of some inbox rows that Retry refuses with ErrSagaCommand, and returns the saga's run for each
// by its id.
func (o *Operator) haltedCommands(ctx context.Context, ids []storage.ID) (map[string]string, error) {
	runs := map[string]string{}
	f := Filter{Box: Received, States: []State{Failed}}
	for f.IDs = range slices.Chunk(ids, storage.MaxPage) {
		for p := (storage.Page{Limit: storage.MaxPage, Content: true, HeaderPart: sagamarker.CommandHeader, BodyPart: `"valid_until"`}); ; {
			l, err := o.store.List(ctx, f, p)
			if err != nil {
				return nil, err
			}
			for _, row := range l.Rows {
				if run := o.haltedRun(ctx, o.messageOf(Received, row)); run != "" {
					runs[row.ID.String()] = run
				}
			}
			if p.After = l.Next; p.After == 0 {
				break
			}
		}
	}
	return runs, nil
}

// haltedRun returns the run of a command that its marker keeps from running, and "" for any other message. A user who
// may not read the markers can still retry messages, because the participant checks the marker too.
func (o *Operator) haltedRun(ctx context.Context, m *Message) string {
	fields := m.Body
	if m.EncryptionKeyID != "" {
		fields = []byte(m.Headers[sagamarker.CommandHeader])
	}
	var c sagamarker.Command
	store, err := sagastore.Open(o.store)
	if err != nil || json.Unmarshal(fields, &c) != nil || c.Run == "" {
		return ""
	}
	var marker sagamarker.Marker
	found, err := store.Sagas(ctx, storage.SagaQuery{SagaKey: sagamarker.Key(c.Run, c.Step), Limit: 1})
	if err != nil || len(found) == 0 || json.Unmarshal(found[0], &marker) != nil || !marker.Halts(c) {
		return ""
	}
	return c.Run
}
