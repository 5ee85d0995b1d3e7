package codec_test

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"testing"
	"time"

	"github.com/capbus/gocap/codec/interopjson"
	"github.com/capbus/gocap/transport"
)

// cents has only the methods of encoding/json/v2, which encoding/json calls too.
type cents struct{ n int }

func (c cents) MarshalJSONTo(enc *jsontext.Encoder) error { return json.MarshalEncode(enc, c.n) }

func (c *cents) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	return json.UnmarshalDecode(dec, &c.n)
}

// currency has only AppendText as its encoder.
type currency struct{ code string }

func (c currency) AppendText(b []byte) ([]byte, error) { return append(b, c.code...), nil }

func TestValuesWithTheMethodsOfV2AreNotTakenForLost(t *testing.T) {
	t.Parallel()
	price := struct {
		Amount   cents
		Currency currency
		Options  struct{}
	}{Amount: cents{5}, Currency: currency{"EUR"}}
	for _, c := range jsonCodecs() {
		if body, err := c.Encode(price); err != nil || string(body) != `{"Amount":5,"Currency":"EUR","Options":{}}` {
			t.Errorf("%T: %s, %v", c, body, err)
		}
	}
}

func TestAnInheritedEncoderOfV2LosesNoField(t *testing.T) {
	t.Parallel()
	type price struct {
		cents

		Currency string
	}
	type amount struct {
		jsonv1.Number

		Currency string
	}
	for _, c := range jsonCodecs() {
		for _, v := range []any{price{cents{5}, "EUR"}, amount{"5", "EUR"}} {
			body, err := c.Encode(v)
			if err == nil {
				t.Errorf("%T encodes %T as %s", c, v, body)
			}
			wantError(t, err, "field Currency would be lost")
		}
	}
}

func TestTheOptionEmbedPromotesFields(t *testing.T) {
	t.Parallel()
	type buyer struct{ BuyerID int }
	type sale struct {
		Buyer  buyer          `json:",embed"`
		Others map[string]int `json:",embed"`
	}
	body, err := interopjson.Codec{Names: interopjson.CamelCase}.Encode(sale{buyer{1}, map[string]int{"Others": 2}})
	if err != nil || string(body) != `{"buyerId":1,"Others":2}` {
		t.Errorf("got %s, %v", body, err)
	}
	for _, c := range jsonCodecs() {
		wantError(t, c.Decode([]byte(`{"BuyerID":"secret"}`), new(sale)), "field BuyerID", "whole number")
		wantError(t, c.Decode([]byte(`{"secret":true}`), new(sale)), "whole number")
	}
}

func TestDecodingErrorsQuoteNoKey(t *testing.T) {
	t.Parallel()
	type account struct{ Balance int }
	for _, c := range jsonCodecs() {
		wantError(t, c.Decode([]byte(`{"secret":{"Balance":true}}`), new(map[string]account)), "field *.Balance", "whole number")
		wantError(t, c.Decode([]byte(`{"secret":1}`), new(map[int]int)), "whole number")
		wantError(t, c.Decode([]byte(`{"a.secret":[true]}`), new(map[string][]int)), "field *.0", "whole number")
	}
}

// nested decodes its part of a body with a decoder of its own.
type nested struct{ At time.Time }

func (n *nested) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	raw, err := dec.ReadValue()
	if err != nil {
		return err
	}
	return json.Unmarshal(raw, &n.At, dec.Options())
}

func TestRepairingATimeChangesNoOtherValue(t *testing.T) {
	t.Parallel()
	var got struct {
		Note  string
		At    time.Time
		Inner nested
	}
	const note = "a text that is longer than a time is"
	body := `{"Note":"` + note + `","At":"2026-03-04T10:20:30+0000","Inner":"2026-03-04T10:20:30\u002B01:00"}`
	if err := transport.JSON.Decode([]byte(body), &got); err != nil || got.Note != note || got.At.Sub(got.Inner.At) != time.Hour {
		t.Errorf("got %+v, %v", got, err)
	}
}

// validated is decoded through a type without its methods, as a type with defaults or checks usually is.
type validated struct {
	Cents int
	Taxes map[string]int
}

func (v *validated) UnmarshalJSON(body []byte) error {
	type plain validated
	return jsonv1.Unmarshal(body, (*plain)(v))
}

func TestAWrongTypeInsideAnUnmarshalerNamesItsField(t *testing.T) {
	t.Parallel()
	wantError(t, transport.JSON.Decode([]byte(`{"Cents":"secret"}`), new(validated)), "field Cents of type int")
	wantError(t, transport.JSON.Decode([]byte(`{"Taxes":{"secret":true}}`), new(validated)), "field Taxes of type int")
	wantError(t, transport.JSON.Decode([]byte(`{"secret":{"cents":true}}`), new(map[string]validated)), "field *.Cents of type int")
}

func TestAnInvalidEscapeIsNotQuoted(t *testing.T) {
	t.Parallel()
	wantError(t, transport.JSON.Decode([]byte(`"C:\users"`), new(string)), "invalid escape sequence (byte")
}
