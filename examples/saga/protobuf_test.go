package main

import (
	"context"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/typepb"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
)

// Proto carries a generated message in a saga's data, a payload or a result. Sagas use encoding/json,
// which cannot read a oneof, and does not see the fields of the opaque API.
type Proto[M proto.Message] struct{ Msg M }

func (p Proto[M]) MarshalJSON() ([]byte, error) {
	if !p.Msg.ProtoReflect().IsValid() {
		return []byte("null"), nil
	}
	return protojson.Marshal(p.Msg)
}

func (p *Proto[M]) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return nil
	}
	p.Msg = p.Msg.ProtoReflect().New().Interface().(M)
	return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, p.Msg)
}

func TestProtobufMessagesInASaga(t *testing.T) {
	t.Parallel()
	// These stand for your own generated messages. The first has an enum, and the second a oneof.
	type (
		request = Proto[*typepb.Field]
		receipt = Proto[*structpb.Value]
	)
	type data struct {
		Request request
		Receipt receipt
	}
	def := saga.Definition[data]{Name: "checkout", Steps: []saga.Step[data]{{
		Name:   "stock",
		Action: saga.Call("stock.reserve", func(d data) request { return d.Request }, func(d *data, r receipt) { d.Receipt = r }),
	}}}
	sent := &typepb.Field{Name: "lamp", Kind: typepb.Field_TYPE_STRING}
	reserve := func(_ context.Context, r request) (receipt, error) {
		if !proto.Equal(r.Msg, sent) {
			return receipt{}, saga.Refuse("the payload has changed: " + r.Msg.String())
		}
		return receipt{structpb.NewStringValue("north")}, nil
	}

	synctest.Test(t, func(t *testing.T) {
		bus := captest.New(t, def.Coordinator(), saga.ParticipantWithResult("stock.reserve", reserve))
		if _, err := def.Start(t.Context(), bus, cap.NoTx, "order-1", data{Request: request{sent}}); err != nil {
			t.Fatal(err)
		}
		end, err := def.Wait(t.Context(), bus, "order-1")
		if err != nil || end.Status != saga.Completed || !proto.Equal(end.Data.Request.Msg, sent) || end.Data.Receipt.Msg.GetStringValue() != "north" {
			t.Errorf("%+v, %v", end, err)
		}
	})
}
