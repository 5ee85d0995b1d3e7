package codec_test

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/codec/interopjson"
	"github.com/capbus/gocap/transport"
)

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got error %.300v, want %q and nothing of the body", err, part)
		}
	}
}

type audit struct{ At time.Time }

type order struct {
	audit

	ID     int64
	Amount json.Number `json:"amount"`
	Note   string      `json:"buyer_note"`
	Lines  []*order
	Due    map[string]time.Time
	IP     netip.Addr
	Count  int `json:",string"`
	Extra  any
}

func jsonCodecs() []transport.Codec { return []transport.Codec{transport.JSON, interopjson.Codec{}} }

func TestByteOrderMarkAndCompactOffsets(t *testing.T) {
	t.Parallel()
	const stamp = "2026-03-04T10:20:30+0000"
	body := "\uFEFF" + strings.ReplaceAll(`{"at": "*", "buyer_note":"*", "x":["*"], "Lines":[null,{"At":"2026-03-04T18:20:30.0\u002B0800"}], "Due":{"k":"2026-03-04 10:20:30Z"}}`, "*", stamp)
	want := time.Date(2026, 3, 4, 10, 20, 30, 0, time.UTC)
	for _, c := range jsonCodecs() {
		var o order
		if err := c.Decode([]byte(body), &o); err != nil || !o.At.Equal(want) || !o.Lines[1].At.Equal(want) || !o.Due["k"].Equal(want) || o.Note != stamp {
			t.Errorf("%T: %+v, %v", c, o, err)
		}
	}
}

func TestDecodingErrorsNameFieldAndForm(t *testing.T) {
	t.Parallel()
	for _, c := range jsonCodecs() {
		for body, want := range map[string][]string{
			`{"Lines":[{},{"At":"secret"}]}`: {"field Lines.1.At", "2006-01-02T15:04:05Z"},
			`{"At":"2026-03-04T10:20:30"}`:   {"field At", "with a zone"},
			`{"Due":{"secret":true}}`:        {"field Due.*", "a time"},
			`{"Due":{"a.secret":[]}}`:        {"field Due.*", "a time"},
			`{"Lines":[{"id":"secret"}]}`:    {"field Lines.0.ID", "whole number"},
			`{"Count":"1","IP":"secret"}`:    {"field IP", "netip.Addr"},
			`{"Count":"secret"}`:             {"field Count", "whole number"},
			`{"ID":1.5}`:                     {"field ID", "whole number"},
			`{"amount":"1,5"}`:               {"field amount", "1234.5"},
			`{} secret`:                      {"byte"},
			"\xff\xfe{\x00}\x00":             {"UTF-16"},
		} {
			wantError(t, c.Decode([]byte(body), new(order)), want...)
		}
	}
}

func TestEncodedJSONIsNeverTooDeepToDecode(t *testing.T) {
	t.Parallel()
	var deepest any = 1
	for range 10000 {
		deepest = []any{deepest}
	}
	for _, c := range jsonCodecs() {
		body, err := c.Encode(deepest)
		if err != nil || c.Decode(body, new(any)) != nil {
			t.Errorf("%T refuses 10000 levels: %.100v", c, err)
		}
		_, err = c.Encode([]any{deepest})
		wantError(t, err, "max depth")
	}
}

func TestInteropTimes(t *testing.T) {
	t.Parallel()
	c := interopjson.Codec{Zone: time.FixedZone("", 8*3600)}
	check := func(body, want string) {
		var got time.Time
		if err := c.Decode([]byte(body), &got); err != nil || got.UTC().Format(time.RFC3339Nano) != want {
			t.Errorf("%s: got %v, %v; want %s", body, got, err, want)
		}
	}
	for _, body := range []string{
		`"2026-03-04T18:20:30.1230000"`, `"2026-03-04 18:20:30.123"`, `"2026-03-04T11:20:30.123+01:00[Europe/Paris]"`,
		`1772619630123`, `"1772619630123"`, `"\/Date(1772619630123+0100)\/"`,
	} {
		check(body, "2026-03-04T10:20:30.123Z")
	}
	check(`"0001-01-01T00:00:00"`, "0001-01-01T00:00:00Z")
	check(`"2026-03-04"`, "2026-03-03T16:00:00Z")
	for body, want := range map[string]string{`1772619630`: "EpochUnit", `1772619630123456`: "EpochUnit", `"03/04/2026"`: "such as", `"2026-02-30"`: "such as"} {
		wantError(t, c.Decode([]byte(body), new(time.Time)), want)
	}
	c.EpochUnit = time.Second
	check(`1772619630.123`, "2026-03-04T10:20:30.123Z")
	wantError(t, interopjson.Codec{EpochUnit: time.Hour}.Validate(), "EpochUnit")
}

func TestInteropNumbersKeepTheirDigits(t *testing.T) {
	t.Parallel()
	want := order{ID: 9007199254740993, Amount: "0.10", Note: "007", Count: 2, Extra: []any{json.Number("1.50"), "2"}}
	own, err := interopjson.Codec{}.Encode(want)
	if err != nil {
		t.Fatal(err)
	}
	for _, body := range []string{string(own), `{"Id":"9007199254740993","Amount":"0.10","BuyerNote":"007","count":2.0,"extra":[1.50,"2"]}`} {
		var got order
		if err := (interopjson.Codec{}).Decode([]byte(body), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", body, got, err)
		}
	}
}

func TestInteropNames(t *testing.T) {
	t.Parallel()
	type line struct{ ItemIDs, HTTPCode int }
	v := struct {
		ID     int
		Skip   *line       `json:",omitempty"`
		Amount json.Number `json:"net_amount"`
		SKU    string      `json:"SKU"`
		Extra  map[string]any
	}{1, nil, "1.50", "ID", map[string]any{"z": json.RawMessage(`{"ID":1}`), "ID": []any{&line{}}}}
	for names, want := range map[interopjson.Naming]string{
		interopjson.PascalCase: `{"Id":1,"NetAmount":1.50,"SKU":"ID","Extra":{"ID":[{"ItemIds":0,"HttpCode":0}],"z":{"ID":1}}}`,
		interopjson.CamelCase:  `{"id":1,"net_amount":1.50,"sku":"ID","extra":{"ID":[{"itemIds":0,"httpCode":0}],"z":{"ID":1}}}`,
		interopjson.Unchanged:  `{"ID":1,"net_amount":1.50,"SKU":"ID","Extra":{"ID":[{"ItemIDs":0,"HTTPCode":0}],"z":{"ID":1}}}`,
	} {
		if got, err := (interopjson.Codec{Names: names}).Encode(v); err != nil || string(got) != want {
			t.Errorf("got %s, %v\nwant %s", got, err, want)
		}
	}
	_, err := interopjson.Codec{}.Encode(struct{ SKU, Sku int }{})
	wantError(t, err, "duplicate")
}

// FuzzDecode compares the codecs with encoding/json, whose results they must not change.
func FuzzDecode(f *testing.F) {
	for _, s := range []string{`{"Lines":[{"At":"2026-03-04T10:20:30+0000"}]}`, `{"Due":{"a":1},"Count":"1"}`, `{"ID":1,"amount":2,"IP":"::1"}`, `{"At":"/Date(1)/"}`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var want, got order
		err, plainErr := transport.JSON.Decode(body, &got), json.Unmarshal(body, &want)
		if plainErr == nil && (err != nil || got.ID != want.ID || got.Note != want.Note || !got.At.Equal(want.At)) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
		if err := (interopjson.Codec{Zone: time.UTC}).Decode(body, new(order)); err != nil && len(err.Error()) > 400 {
			t.Errorf("the error is too long: %v", err)
		}
	})
}

func TestJSONCodecsRefuseAValueThatTheyWouldDrop(t *testing.T) {
	t.Parallel()
	type money struct{ text string }
	for _, codec := range []transport.Codec{transport.JSON, interopjson.Codec{}, interopjson.Codec{Names: interopjson.CamelCase}} {
		_, err := codec.Encode(struct{ Amount money }{money{"secret"}})
		wantError(t, err, "money has no exported field")
	}
}
