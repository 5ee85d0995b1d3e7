package foreign

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/codec/interopjson"
	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/transport"
)

// decodeAs decodes a body as for a handler of T.
func decodeAs[T any](codec transport.Codec, body string) (v T, _ error) {
	err := payload.NewDecoder(reflect.TypeFor[T](), codec).Decode(&transport.Message{Body: []byte(body)}, payload.DefaultLimit, &v)
	return v, err
}

func wantUndecodable[T any](t *testing.T, codec transport.Codec, body, part string) {
	t.Helper()
	if v, err := decodeAs[T](codec, body); err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("%s: got %+v and %v, want an error with %q", body, v, err, part)
	}
}

func TestStructMayEmbedTheModelOfGorm(t *testing.T) {
	t.Parallel()
	type account struct {
		gorm.Model

		Cents int
	}
	type deletableAccount struct {
		account

		DeletedAt gorm.DeletedAt `json:"deleted_at"`
	}
	for _, body := range []string{
		`{"id":1,"cents":500,"created_at":"2026-01-02T00:00:00Z","updated_at":"2026-01-02T00:00:00Z","deleted_at":null}`,
		`{"id":1,"cents":500,"owner":{"ID":2,"CreatedAt":null,"UpdatedAt":null,"DeletedAt":null}}`,
	} {
		if got, err := decodeAs[account](transport.JSON, body); err != nil || got.ID != 1 || got.Cents != 500 {
			t.Errorf("%s: got %+v and %v", body, got, err)
		}
	}
	const deleted = `{"id":1,"cents":500,"deleted_at":"2026-01-02T00:00:00Z"}`
	wantUndecodable[account](t, transport.JSON, deleted, "declare it in your own struct")
	if got, err := decodeAs[deletableAccount](transport.JSON, deleted); err != nil || !got.DeletedAt.Valid {
		t.Errorf("with a field of its own: got %+v and %v", got, err)
	}
	wantUndecodable[struct{ CreatedAt time.Time }](t, transport.JSON, `{"created_at":"2026-01-02T00:00:00Z"}`, `json:"created_at"`)
}

func TestInteropCodecRefusesFieldsInAnIgnoredMember(t *testing.T) {
	t.Parallel()
	type payment struct {
		OrderID, EventType string
		AmountCents        int
	}
	const body = `{"payload":{"order_id":"7","amount_cents":500},"event_type":"paid"}`
	wantUndecodable[payment](t, interopjson.Codec{}, body, `only in its member "payload"`)
}

func TestFormerValuesBesideOmittedZerosAreNoEnvelope(t *testing.T) {
	t.Parallel()
	type stock struct {
		SKU                 string
		Available, Reserved int
	}
	body := func(member string) string { return `{"sku":"lamp","` + member + `":{"available":3,"reserved":1}}` }
	for _, codec := range []transport.Codec{transport.JSON, interopjson.Codec{}} {
		for _, member := range []string{"previous", "before", "old"} {
			if got, err := decodeAs[stock](codec, body(member)); err != nil || got != (stock{SKU: "lamp"}) {
				t.Errorf("with %T and the member %s: got %+v and %v", codec, member, got, err)
			}
		}
		for _, member := range []string{"after", "body", "Data", "Detail", "message", "PAYLOAD"} {
			wantUndecodable[stock](t, codec, body(member), "only in its member")
		}
	}
}

func TestErrorForJSONThatIsEncodedTwiceNamesRawMessage(t *testing.T) {
	t.Parallel()
	type order struct{ ID int }
	const encoded, advice = `{"ID":7}`, "json.RawMessage"
	for _, codec := range []transport.Codec{transport.JSON, interopjson.Codec{}} {
		for name, got := range map[string]string{
			"published as []byte": handlerError[order](t, codec, []byte(encoded)),
			"published as string": handlerError[*order](t, codec, encoded),
			"handled as a map":    handlerError[map[string]int](t, codec, encoded),
			"handled as []byte":   handlerError[[]byte](t, codec, order{7}),
			"handled as string":   handlerError[string](t, codec, order{7}),
		} {
			if !strings.Contains(got, advice) {
				t.Errorf("%s, with %T: the error is %q", name, codec, got)
			}
		}
		if got := handlerError[order](t, codec, json.RawMessage(encoded)); got != "" {
			t.Errorf("with %T, the advice ends in %q", codec, got)
		}
		for _, other := range []string{`{"ID":"seven"}`, `[7]`} {
			if got := handlerError[order](t, codec, json.RawMessage(other)); got == "" || strings.Contains(got, advice) {
				t.Errorf("with %T, the error for %s is %q", codec, other, got)
			}
		}
	}
}
