package saga_test

import (
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
)

type (
	Invoice struct{ Cents int }
	Voucher struct{ Cents int }
	amounts struct {
		Invoice
		Voucher
	}
	cents int
	// secret encodes itself, but does not decode itself.
	secret string
	// stamped has its own encoding, although it embeds a type with one.
	stamped struct {
		time.Time
		Cents int
	}
	// sealed has only the methods of encoding/json/v2.
	sealed struct{ text string }
)

func (s sealed) MarshalJSONTo(enc *jsontext.Encoder) error {
	return enc.WriteToken(jsontext.String(s.text))
}

func (s *sealed) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	token, err := dec.ReadToken()
	if err == nil {
		s.text = token.String()
	}
	return err
}

func (secret) MarshalJSON() ([]byte, error)    { return []byte(`"***"`), nil }
func (s stamped) MarshalJSON() ([]byte, error) { return json.Marshal(fmt.Sprint(s.Cents)) }

func oneStep[D any]() saga.Definition[D] {
	return saga.Definition[D]{Name: "order", Steps: []saga.Step[D]{{Name: "a", Action: saga.Send("do-a", func(D) int { return 0 })}}}
}

func TestValidateRefusesFieldsThatJSONDrops(t *testing.T) {
	t.Parallel()
	type (
		shadowed struct {
			Invoice
			Cents int
		}
		inherited struct {
			time.Time
			Cents int
		}
		promoted struct {
			Invoice Invoice `json:",embed"`
			Voucher Voucher `json:",embed"`
		}
		named struct {
			Invoice `json:"invoice"`
			Voucher
			Next *named
		}
	)
	payload, result, masked := oneStep[int](), oneStep[int](), oneStep[int]()
	masked.Steps[0].Action = saga.Send("do-a", func(int) shadowed { return shadowed{} })
	payload.Steps[0].Action = saga.Send("do-a", func(int) amounts { return amounts{} })
	result.Steps[0].Action = saga.Call("do-a", func(int) int { return 0 }, func(*int, []amounts) {})
	for name, c := range map[string]struct {
		err  error
		want string
	}{
		"two embedded structs":   {oneStep[amounts]().Validate(), "JSON name Cents"},
		"the option embed":       {oneStep[promoted]().Validate(), "JSON name Cents"},
		"the methods of v2":      {oneStep[struct{ Token sealed }]().Validate(), ""},
		"nested":                 {oneStep[map[string][]*amounts]().Validate(), "JSON name Cents"},
		"shadowed":               {oneStep[shadowed]().Validate(), "JSON name Cents"},
		"an inherited encoder":   {oneStep[inherited]().Validate(), "field Cents would be lost"},
		"an unexported embedded": {oneStep[struct{ cents }]().Validate(), "would be lost"},
		"in a payload":           {payload.Validate(), "step a cannot be sent"},
		"in a result":            {result.Validate(), "step a cannot be sent"},
		"shadowed in a payload":  {masked.Validate(), ""},
		"named and recursive":    {oneStep[named]().Validate(), ""},
		"its own encoder":        {oneStep[stamped]().Validate(), ""},
		"only an embedded time":  {oneStep[struct{ time.Time }]().Validate(), ""},
	} {
		if (c.err == nil) != (c.want == "") || c.err != nil && !strings.Contains(c.err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, c.err, c.want)
		}
	}
}

func TestStartRefusesValuesThatChangeInStorage(t *testing.T) {
	t.Parallel()
	type values struct {
		Extra   map[string]any
		Note    *[]string
		Card    []secret
		At      time.Time
		Big     *big.Int
		Empty   []int `json:",omitempty"`
		Raw     json.RawMessage
		Bytes   []byte
		Token   sealed
		Ignored int `json:"-"`
	}
	synctest.Test(t, func(t *testing.T) {
		def := oneStep[values]()
		bus := captest.New(t, def.Coordinator())
		for want, v := range map[string]values{
			"data.Note would change": {Note: &[]string{"\xff"}},
			"data.Card would change": {Card: []secret{"4111"}},
			"": {
				Extra: map[string]any{"cents": 5, "invoice": Invoice{7}, "none": nil}, At: time.Now(), Big: big.NewInt(1 << 62),
				Empty: []int{}, Raw: json.RawMessage(`{ "a": 1 }`), Bytes: []byte{0, 255}, Token: sealed{"t"}, Ignored: 1,
			},
		} {
			if _, err := def.Start(t.Context(), bus, cap.NoTx, "1"+want, v); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}
