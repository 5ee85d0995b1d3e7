package saga

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// encrypted reports whether the saga's data and messages are encrypted, which they are if any of its topics is.
func (d Definition[D]) encrypted(bus *cap.Bus) bool {
	cipher := bus.Options().Encryption
	covers := func(topic string) bool { return topic != "" && cipher.Covers(topic) }
	return cipher.Encrypts() && (covers(d.replyTopic()) || covers(d.FinishedTopic) || slices.ContainsFunc(d.Steps, func(s Step[D]) bool {
		return covers(s.Action.topic) || covers(s.Compensate.topic) || covers(s.Confirm.topic)
	}))
}

// storedRow encrypts and decrypts the values in one saga or marker.
type storedRow struct {
	bus     *cap.Bus
	key     storage.SagaKey
	run     string
	headers map[string]string // they name the tenant
}

func sagaRow(bus *cap.Bus, s *sagastate.Saga) storedRow {
	return storedRow{bus, storage.SagaKey{Name: s.Name, ID: s.ID}, s.Run, s.Trace}
}

func (s session) markerRow(c command) storedRow {
	return storedRow{s.bus, c.markerKey(), c.Run, s.message.Headers}
}

// message binds a value to its row and step. The step is empty for a saga's data.
func (r storedRow) message(step string, body []byte) *cap.Message {
	return &cap.Message{ID: r.key.Name + "\x00" + r.run + "\x00" + step + "\x00" + r.key.ID, Headers: r.headers, Body: body}
}

// seal leaves a value as it is if it is missing or has not been decrypted.
func (r storedRow) seal(ctx context.Context, step string, value json.RawMessage) (json.RawMessage, error) {
	if _, sealed := envelope.FromJSON(value); sealed || len(value) == 0 || string(value) == "null" {
		return value, nil
	}
	o := r.bus.Options()
	body, err := o.Encryption.Seal(ctx, r.message(step, value), o.TenantHeader)
	if err != nil {
		return nil, err
	}
	return envelope.ToJSON(body), nil
}

func (r storedRow) open(ctx context.Context, step string, value json.RawMessage) (json.RawMessage, error) {
	body, sealed := envelope.FromJSON(value)
	if !sealed {
		return value, nil
	}
	o := r.bus.Options()
	return o.Encryption.Open(ctx, r.message(step, body), o.TenantHeader)
}

// convertValues passes the data and the results of a saga through seal or open. After an error, the saga
// is unchanged.
func convertValues(ctx context.Context, s *sagastate.Saga, convert func(context.Context, string, json.RawMessage) (json.RawMessage, error)) error {
	data, err := convert(ctx, "", s.Data)
	if err != nil {
		return err
	}
	results := maps.Clone(s.Results)
	for step, result := range s.Results {
		if results[step], err = convert(ctx, step, result); err != nil {
			return err
		}
	}
	s.Data = data
	s.Results = results
	return nil
}

// decrypt opens the values of the saga. It also reports the destroyed key of a saga that has no encrypted
// value yet, because that could otherwise never be stored again.
func (t *transition[D]) decrypt(ctx context.Context, bus *cap.Bus) error {
	row := sagaRow(bus, t.saga)
	if envelope.InSaga(t.saga.Data, t.saga.Results) {
		return convertValues(ctx, t.saga, row.open)
	}
	if !t.def.encrypted(bus) {
		return nil
	}
	_, err := row.seal(ctx, "", json.RawMessage("{}"))
	t.unsealable = errors.Is(err, encryption.ErrKeyDestroyed)
	return err
}

// record returns the row of the saga after the transition.
func (t *transition[D]) record(ctx context.Context, bus *cap.Bus) (storage.SagaRecord, error) {
	stored := *t.saga
	if t.def.encrypted(bus) && !t.unsealable {
		if err := convertValues(ctx, &stored, sagaRow(bus, t.saga).seal); err != nil {
			return storage.SagaRecord{}, err
		}
	}
	return sagastore.Record(&stored)
}

// bodyOf returns the plaintext of an inbox row.
func (s session) bodyOf(ctx context.Context, row *storage.Row) ([]byte, error) {
	return s.bus.Options().Encryption.Open(ctx, &cap.Message{ID: row.MessageID, Body: row.Body}, "")
}

// probeHeaders leaves out the tenant where that selects a key, which may be unavailable or destroyed: a
// probe serves the sagas of all tenants.
func probeHeaders(bus *cap.Bus, s *sagastate.Saga) map[string]string {
	headers := maps.Clone(s.Trace)
	if o := bus.Options(); o.Encryption.Encrypts() {
		delete(headers, o.TenantHeader)
	}
	return headers
}
