package contract

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/codec/interopjson"
	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/transport"
)

type (
	cents[T any] struct{ Cents T }
	renamed      struct{ AmountCents int64 }
	extended     struct{ Cents, Tax int64 }
	optional     struct {
		Cents *int64
		Note  string `json:",omitempty"`
	}
	snake struct {
		Amount int64 `json:"amount_cents"`
	}
	quoted struct {
		Cents int64 `json:",string"`
	}
	tree struct{ Children []*tree }
)

func use[T any]() msgtype.Use {
	return msgtype.Use{Topic: "order.placed", Type: reflect.TypeFor[T](), Codec: transport.JSON}
}

func with(u msgtype.Use, change any) msgtype.Use {
	switch v := change.(type) {
	case transport.Codec:
		u.Codec = v
	case msgtype.Envelope:
		u.Envelope = v
	case string:
		u.Topic = v
	}
	return u
}

func sent(u msgtype.Use) msgtype.Use {
	u.Sends = true
	return u
}

func encoded(tb testing.TB, uses ...msgtype.Use) []byte {
	tb.Helper()
	text, err := New("shop", uses).Encode()
	if err != nil {
		tb.Fatal(err)
	}
	return text
}

// stored returns a contract after a Windows editor has saved it.
func stored(t *testing.T, uses ...msgtype.Use) *Contract {
	t.Helper()
	c, err := parse(append([]byte("\uFEFF"), bytes.ReplaceAll(encoded(t, uses...), []byte("\n"), []byte("\r\n"))...))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestComparisons(t *testing.T) {
	t.Parallel()
	plain := use[cents[int64]]()
	for name, c := range map[string]struct {
		writer, reader msgtype.Use
		kind           Kind
		words          string
		breaks         bool // if the reader's type was published before
	}{
		"same":           {plain, use[*cents[int]](), "", "", false},
		"renamed":        {use[renamed](), plain, Unwritten, `did you mean "AmountCents"`, true},
		"added word":     {use[struct{ At, AmountCents int64 }](), plain, Unwritten, `did you mean "AmountCents"`, true},
		"added words":    {use[struct{ At, GrossAmountInCents int64 }](), plain, Unwritten, `did you mean "GrossAmountInCents"`, true},
		"whole word":     {use[struct{ Accents, AmountCents int64 }](), plain, Unwritten, `did you mean "AmountCents"`, true},
		"joined words":   {use[struct{ At, Amountcents int64 }](), plain, Unwritten, `did you mean "Amountcents"`, true},
		"other spelling": {use[struct{ At, Cent int64 }](), plain, Unwritten, `did you mean "Cent"`, true},
		"nested":         {use[[]map[string]renamed](), use[[]map[string]cents[int]](), Unwritten, "field [].*.Cents", true},
		"optional":       {use[renamed](), use[cents[*int64]](), AlwaysEmpty, `did you mean "AmountCents"`, true},
		"added":          {use[extended](), plain, "", "", false},
		"nullable":       {use[optional](), plain, "", "", true},
		"text keys":      {use[map[string]int](), use[map[int]int](), NotChecked, "keys", true},
		"integer keys":   {use[map[int]int](), use[map[string]int](), "", "", false},
		"struct as map":  {plain, use[map[string]int](), "", "", true},
		"names as keys":  {plain, use[map[int]int](), NotChecked, "keys", true},
		"longer array":   {use[[3]int](), use[[2]int](), Mismatch, "3 items", true},
		"slice as array": {use[[]int](), use[[2]int](), NotChecked, "2 items", true},
		"opaque type":    {with(use[renamed](), transport.Bytes), with(plain, transport.Bytes), NotChecked, "codec", true},
		"case":           {use[struct{ CENTS int }](), plain, "", "", true},
		"underscore":     {use[snake](), use[renamed](), Unwritten, "amount_cents", true},
		"interop":        {use[snake](), with(use[renamed](), interopjson.Codec{}), "", "", true},
		"fraction":       {use[cents[float64]](), plain, Mismatch, "number cannot be read as integer", true},
		"whole":          {plain, use[cents[float64]](), "", "", false},
		"narrow":         {plain, use[cents[int32]](), Mismatch, "int32", true},
		"unsigned":       {plain, use[cents[uint]](), Mismatch, "uint64", true},
		"quoted":         {use[quoted](), plain, Mismatch, "quoted", true},
		"text as time":   {use[cents[string]](), use[cents[time.Time]](), NotChecked, "values decide", true},
		"raw":            {use[json.RawMessage](), plain, NotChecked, "raw JSON", true},
		"marshaler":      {use[cents[interopjson.DateOnly]](), use[cents[interopjson.DateOnly]](), NotChecked, "custom marshaler", false},
		"codec":          {with(plain, transport.Bytes), with(plain, transport.Bytes), NotChecked, "codec", false},
		"recursive":      {use[tree](), use[tree](), "", "", false},
		"misspelled":     {plain, with(plain, "orders.placed"), NoPublisher, `did you mean "order.placed"`, true},
		"pattern":        {use[renamed](), with(plain, "order.#"), Unwritten, "order.placed", true},
		"event's data":   {with(use[renamed](), msgtype.CloudEvent), plain, Unwritten, "Cents", true},
		"event":          {with(plain, msgtype.CloudEvent), use[struct{ Data renamed }](), NotChecked, "CloudEvent", true},
		"saga's result":  {with(plain, msgtype.SagaCommand), with(plain, msgtype.SagaResult), NoPublisher, "ParticipantWithResult", true},
	} {
		writer := stored(t, sent(c.writer))
		findings := check([]*Contract{writer, stored(t, c.reader)})
		if len(findings) != min(len(c.kind), 1) || c.kind != "" && (findings[0].Kind != c.kind || !strings.Contains(findings[0].String(), c.words)) {
			t.Errorf("%s: %v, want %q with %q", name, findings, c.kind, c.words)
		}
		if breaks := writer.Breaks(stored(t, sent(c.reader))); len(breaks) > 0 != c.breaks {
			t.Errorf("%s: the breaks are %q", name, breaks)
		}
	}
}

func TestAnotherTypeOfTheTopicHidesNoBreak(t *testing.T) {
	t.Parallel()
	short := sent(use[cents[int64]]())
	before := stored(t, short, sent(use[extended]()))
	breaks := stored(t, short, sent(use[struct{ Cents, VAT int64 }]())).Breaks(before)
	if len(breaks) != 1 || !strings.Contains(breaks[0], "field Tax") {
		t.Errorf("the breaks are %q", breaks)
	}
}

func TestAPatternNeedsEachFieldFromSomeTopic(t *testing.T) {
	t.Parallel()
	reader := with(use[cents[renamed]](), "order.*")
	for name, c := range map[string]struct {
		second msgtype.Use
		breaks bool
	}{
		"another topic has it":           {with(use[cents[renamed]](), "order.paid"), false},
		"another topic may have it":      {with(use[cents[any]](), "order.paid"), false},
		"another topic lacks its parent": {with(use[snake](), "order.paid"), true},
		"one of two publishers has it":   {use[cents[renamed]](), true},
	} {
		findings := check([]*Contract{stored(t, reader, sent(use[cents[snake]]()), sent(c.second))})
		if slices.ContainsFunc(findings, Finding.Breaks) != c.breaks {
			t.Errorf("%s: %v", name, findings)
		}
	}
}

func TestAnOptionalFieldIsListedIfNoPublisherWritesIt(t *testing.T) {
	t.Parallel()
	type product struct {
		ID string `json:"productId,omitempty"`
	}
	reader := with(use[product](), "order.*")
	for name, c := range map[string]struct {
		second msgtype.Use
		listed int
	}{
		"neither has it":         {use[renamed](), 1},
		"one has it":             {use[product](), 0},
		"another topic has it":   {with(use[product](), "order.paid"), 0},
		"raw JSON might have it": {use[json.RawMessage](), 0},
	} {
		findings := check([]*Contract{stored(t, reader, sent(use[struct{ ID string }]()), sent(c.second))})
		findings = slices.DeleteFunc(findings, func(f Finding) bool { return f.Kind == NotChecked })
		if len(findings) != c.listed || c.listed > 0 && (findings[0].Field != "productId" || findings[0].Breaks()) {
			t.Errorf("%s: got %v, want %d findings that break nothing", name, findings, c.listed)
		}
	}
}

func TestUncheckedPartsAreListed(t *testing.T) {
	t.Parallel()
	got := stored(t, sent(use[cents[json.RawMessage]]()), sent(use[tree]()), use[any]()).Unchecked()
	if !slices.Equal(got, []string{`field Cents of topic "order.placed" is not checked, because of raw JSON`}) {
		t.Errorf("got %q", got)
	}
}

func TestNamesAreThoseThatTheCodecWrites(t *testing.T) {
	t.Parallel()
	type mixed struct {
		cents[int]
		quoted // its Cents and the other one hide each other
		snake
		time.Month `json:"inner"`
		OrderID    int
		Skipped    int `json:"-"`
	}
	for _, codec := range []transport.Codec{transport.JSON, interopjson.Codec{}, interopjson.Codec{Names: interopjson.CamelCase}} {
		body, err := codec.Encode(mixed{cents: cents[int]{}, quoted: quoted{}, snake: snake{}})
		got := schemaOf(sent(with(use[mixed](), codec))).Required
		if !slices.Equal(got, slices.Sorted(maps.Keys(jsonbody.Members(body)))) {
			t.Errorf("%#v: %q for %s (%v)", codec, got, body, err)
		}
	}
}

func TestRawMessageKeepsItsName(t *testing.T) {
	t.Parallel()
	if text := encoded(t, use[json.RawMessage]()); !bytes.Contains(text, []byte(`"RawMessage"`)) {
		t.Errorf("the file does not name the type:\n%s", text)
	}
}

func TestTheOptionEmbedPromotesFields(t *testing.T) {
	t.Parallel()
	type promoting struct {
		Inner  extended       `json:",embed"`
		Others map[string]any `json:",embed"`
	}
	got := slices.Sorted(maps.Keys(schemaOf(use[promoting]()).Properties))
	if !slices.Equal(got, []string{"Cents", "Tax"}) {
		t.Errorf("the properties are %v", got)
	}
}

func TestFileIgnoresOrderAndDuplicates(t *testing.T) {
	t.Parallel()
	if !bytes.Equal(encoded(t, use[tree](), use[snake]()), encoded(t, use[snake](), use[tree](), use[snake]())) {
		t.Error("the files differ")
	}
}

func TestOtherFilesAreRefused(t *testing.T) {
	t.Parallel()
	ours := string(encoded(t, use[tree]()))
	for text, want := range map[string]string{
		"":                                  "no x-gocap-format",
		`{"asyncapi":"3.0.0"}`:              "no x-gocap-format",
		"asyncapi: 3.0.0":                   "not valid JSON",
		"\xff\xfe{\x00":                     "UTF-16",
		`{"x-gocap-format":2}`:              "newer gocap",
		ours + strings.Repeat(" ", maxFile): "8 MiB",
		strings.Replace(ours, `"payload"`, `"other"`, 1): "by hand",
	} {
		if _, err := parse([]byte(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.30q: %v, want %q", text, err, want)
		}
	}
}

func FuzzAcceptedFilesDoNotBreakThemselves(f *testing.F) {
	f.Add(encoded(f, use[tree](), sent(use[optional]()), sent(use[map[string]any]())))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := parse(text)
		if err != nil {
			return
		}
		_ = check([]*Contract{c})
		if breaks := c.Breaks(c); len(breaks) > 0 {
			t.Error(breaks)
		}
	})
}
