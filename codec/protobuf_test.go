package codec_test

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/capbus/gocap/codec/protobuf"
)

func TestProtobuf(t *testing.T) {
	t.Parallel()
	c := protobuf.Codec{}
	for value, want := range map[int64]string{150: "\x08\x96\x01", 0: ""} {
		body, err := c.Encode(wrapperspb.Int64(value))
		if err != nil || string(body) != want {
			t.Errorf("%d is encoded as %q, %v", value, body, err)
		}
		var got *wrapperspb.Int64Value // as a subscription passes it
		if err := c.Decode(body, &got); err != nil || got == nil || got.GetValue() != value {
			t.Errorf("%d is decoded as %v, %v", value, got, err)
		}
	}
	wantError(t, c.Decode([]byte(`{"secret":1}`), new(wrapperspb.Int64Value)), "google.protobuf.Int64Value")
	wantError(t, c.Decode(nil, new(string)), "generated message")
	_, err := c.Encode("text")
	wantError(t, err, "generated message")

	deep := structpb.NewNullValue()
	for range 5001 {
		deep = structpb.NewListValue(&structpb.ListValue{Values: []*structpb.Value{deep}})
	}
	_, err = c.Encode(deep)
	wantError(t, err, "depth")
}
