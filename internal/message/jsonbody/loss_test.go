package jsonbody_test

import (
	"encoding/json"
	"errors"
	"math/big"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/message/jsonbody"
)

type money struct{ cents int }

type stamped struct {
	time.Time

	Cents int
}

// nullTime has an encoder of its own, whose output equals that of the embedded field.
type nullTime struct {
	time.Time

	Valid bool
}

func (n nullTime) MarshalJSON() ([]byte, error) {
	if !n.Valid {
		return []byte("null"), nil
	}
	return n.Time.MarshalJSON()
}

// Aggregate is embedded for its private state.
type Aggregate struct{ events []string }

type generated struct{ state int }

func (*generated) ProtoReflect() {}

type node struct {
	*node

	Value any
}

type line struct{ Price money }

func TestCheckLoss(t *testing.T) {
	t.Parallel()
	at, empty, price := time.Unix(1, 0), map[string]int{}, money{cents: 5}
	locked := &struct{ Mu sync.Mutex }{}
	locked.Mu.Lock()
	cycle := &node{Value: empty}
	cycle.node = cycle
	for name, c := range map[string]struct {
		value any
		want  string
	}{
		"top level":        {price, "money has no exported field"},
		"field":            {&line{price}, "money has no exported field"},
		"slice":            {[]line{{}, {price}}, "money has no exported field"},
		"map of any":       {map[string]any{"a": 1, "b": []any{&price}}, "money has no exported field"},
		"promoted field":   {struct{ line }{line{price}}, "money has no exported field"},
		"embedded alone":   {struct{ money }{price}, "has no exported field"},
		"error":            {struct{ Err error }{errors.New("declined")}, "has no exported field"},
		"pointer's method": {struct{ N big.Int }{*big.NewInt(7)}, "use a pointer"},
		"embedded time":    {stamped{at, 5}, "field Cents would be lost"},
		"nested time":      {struct{ All []*stamped }{[]*stamped{nil, {at, 5}}}, "field Cents would be lost"},
		"time in any":      {struct{ Data any }{map[string]any{"a": []any{stamped{at, 5}}}}, "field Cents would be lost"},
		"embedded twice":   {struct{ stamped }{stamped{at, 5}}, "field Cents would be lost"},
		"promoted beside a time": {struct {
			time.Time
			line
		}{at, line{price}}, "field line would be lost"},
		"embedded pointer": {struct {
			*time.Time

			Cents int
		}{&at, 5}, "field Cents would be lost"},

		"nil":            {nil, ""},
		"zero":           {line{}, ""},
		"empty":          {struct{}{}, ""},
		"set":            {map[string]struct{}{"a": {}}, ""},
		"addressable":    {&struct{ N big.Int }{*big.NewInt(7)}, ""},
		"only the time":  {stamped{Time: at}, ""},
		"own encoder":    {nullTime{at, true}, ""},
		"raw":            {struct{ Raw json.RawMessage }{json.RawMessage("{}")}, ""},
		"lock":           {locked, ""},
		"protobuf":       {struct{ Empty *generated }{&generated{state: 1}}, ""},
		"embedded cycle": {cycle, ""},
		"left out": {struct {
			Price money `json:"-"`
		}{price}, ""},
		"private state": {struct {
			Aggregate

			Tags  any
			price money
		}{Aggregate{[]string{"placed"}}, empty, price}, ""},
	} {
		body, err := json.Marshal(c.value)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if err := jsonbody.CheckLoss(c.value, body); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s, encoded as %s: got %v, want %q", name, body, err, c.want)
		}
	}
}

func BenchmarkCheckLoss(b *testing.B) {
	type item struct {
		SKU   string
		Added time.Time
		Tags  map[string]string
	}
	order := func(items int) any {
		v := struct{ Items []item }{make([]item, items)}
		for i := range v.Items {
			v.Items[i] = item{SKU: "lamp", Added: time.Unix(1, 0), Tags: map[string]string{}}
		}
		return v
	}
	untyped := map[string]any{"id": 7, "lines": []any{"lamp", "desk"}, "tags": map[string]any{}}
	for name, v := range map[string]any{"small": order(1), "large": order(1000), "untyped": untyped} {
		body, _ := json.Marshal(v)
		b.Run(name+"/marshal", func(b *testing.B) {
			for b.Loop() {
				_, _ = json.Marshal(v)
			}
		})
		b.Run(name+"/check", func(b *testing.B) {
			for b.Loop() {
				_ = jsonbody.CheckLoss(v, body)
			}
		})
	}
}
