package jsonbody_test

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/message/jsonbody"
)

type invoice struct {
	ID          int
	AmountCents int
	BuyerName   string `json:"buyer_name"`
	Version     int    `json:"version"`
	OldName     string `json:"vat_id"`
	NewName     string `json:"vatId"`
	Parts       []*invoice
	ByShop      map[string][]invoice
	Raw         json.RawMessage
	At          time.Time
	Open        struct {
		UnitPrice int
		Others    map[string]int `json:",embed"`
	}
}

func TestSpelling(t *testing.T) {
	t.Parallel()
	spelling := jsonbody.SpellingOf(reflect.TypeFor[*invoice](), strings.ToLower)
	for body, want := range map[string]string{
		`{"id":1,"amount_cents":5}`:                        `json:"amount_cents"`,
		"\uFEFF" + `{"amount-cents":5}`:                    `json:"amount-cents"`,
		`{"amount\u005fcents":5}`:                          `json:"amount_cents"`,
		`{"buyerName":"a"}`:                                `json:"buyerName"`,
		`{"_id":1}`:                                        `json:"_id"`,
		`{"parts":[null,{"parts":[{"amount_cents":5}]}]}`:  `json:"amount_cents"`,
		`{"ByShop":{"a":[],"b":[{"amount_cents":5}]}}`:     `json:"amount_cents"`,
		`{"AmountCents":1,"parts":[{"amount_cents":5}]}`:   `json:"amount_cents"`,
		`{"_id":2,"id":1}`:                                 "",
		`{"amount_cents":5,"amountCents":5}`:               "",
		`{"amount_cents":null}`:                            "",
		`{"_version":1}`:                                   "",
		`{"vat_id":"a"}`:                                   "",
		`{"vatId":"a"}`:                                    "",
		`{"ByShop":{"amount_cents":null}}`:                 "",
		`{"Raw":{"amount_cents":5},"x":{"by_shop":[1,2]}}`: "",
		`{"Open":{"unit_price":5}}`:                        "",
		``:                                                 "",
		`null`:                                             "",
	} {
		if err := spelling.Check([]byte(body)); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", body, err, want)
		}
	}
}

func FuzzSpelling(f *testing.F) {
	f.Add([]byte(`{"id":1,"Parts":[{"amount_cents":5}],"ByShop":{"a":[{}]}}`))
	spelling := jsonbody.SpellingOf(reflect.TypeFor[invoice](), strings.ToLower)
	f.Fuzz(func(t *testing.T, body []byte) {
		var decoded invoice
		if json.Unmarshal(body, &decoded) != nil {
			return
		}
		before := bytes.Clone(body)
		if err := spelling.Check(body); err != nil && !strings.Contains(err.Error(), "give that field the tag") || !bytes.Equal(body, before) {
			t.Errorf("the body is now %q, and the error is %v", body, err)
		}
		if own, err := json.Marshal(decoded); err == nil && spelling.Check(own) != nil {
			t.Errorf("the type's own JSON is refused: %s", own)
		}
	})
}

type (
	model    struct{ ID int }
	shipment struct{ model }
	buyer    struct{ model }
	labelled struct {
		Code int `json:"ID"`
	}
	// delivery embeds model twice at one depth.
	delivery struct {
		shipment
		buyer
	}
)

// JSON's rules for fields with one name are not exported, so the two are compared.
func TestClashesAreThoseOfEncodingJSON(t *testing.T) {
	t.Parallel()
	type shadowing struct {
		delivery

		ID int
	}
	type tagged struct {
		model
		labelled
	}
	both := delivery{shipment{model{1}}, buyer{model{2}}}
	for _, c := range []struct {
		value any
		lost  bool
	}{
		{both, true},
		{map[string][]any{"a": {&both}}, true},
		{delivery{}, false},
		{shadowing{both, 3}, false},
		{tagged{model{1}, labelled{2}}, false},
	} {
		body, err := json.Marshal(c.value)
		if err != nil {
			t.Fatal(err)
		}
		if err := jsonbody.CheckLoss(c.value, body); (err != nil) != c.lost {
			t.Errorf("%T is encoded as %s, and the error is %v", c.value, body, err)
		}
		if typ := reflect.TypeOf(c.value); typ.Kind() == reflect.Struct {
			if got := writtenNames(typ); !slices.Equal(got, slices.Sorted(maps.Keys(jsonbody.Members(body)))) {
				t.Errorf("%T is encoded as %s, but its fields are %v", c.value, body, got)
			}
		}
	}
}

func writtenNames(t reflect.Type) (names []string) {
	for _, f := range jsonbody.Fields(t) {
		if !f.Shadowed && !f.Clashes {
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	return names
}
