package foreign

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/codec/interopjson"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// The types named job that functions declare are releases of one type: they have the same name and package.

type jobLine struct{ Cents int }

func waitingJob() any {
	type job struct {
		OrderID  int
		Cents    int
		Discount int
		Note     string
		Lines    []jobLine
	}
	return job{OrderID: 7, Cents: 500, Note: "a gift", Lines: []jobLine{{500}}}
}

// jobError returns the error with which a handler of T fails for the waiting job, or "".
func jobError[T any](t *testing.T, codec transport.Codec) string {
	t.Helper()
	handled := 0
	bus := captest.NewWith(t, func(o *cap.Options) { o.Codec = codec }, subscribe.To("job", func(context.Context, T) error {
		handled++
		return nil
	}))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "job", waitingJob()))
	captest.Drain(t, bus)
	op, err := bus.Operator()
	harness.Must(t, err)
	page, err := op.List(t.Context(), operator.Filter{Box: operator.Received}, operator.Page{})
	harness.Must(t, err)
	text := page.Messages[0].LastError
	if (handled == 0) == (text == "") {
		t.Fatalf("handled %d times, with the error %q", handled, text)
	}
	return text
}

func TestRenamedFieldOfTheSameTypeIsRefused(t *testing.T) {
	t.Parallel()
	type release struct {
		run     func(*testing.T, transport.Codec) string
		refused string
	}
	releases := map[string]release{}
	{
		type job struct{ OrderID, AmountCents int }
		releases["renamed"] = release{jobError[job], "AmountCents"}
		releases["renamed, as a pointer"] = release{jobError[*job], "AmountCents"}
	}
	{
		type job struct {
			OrderID, Cents int
			Lines          []struct{ Price int }
		}
		releases["renamed in a nested struct"] = release{jobError[job], "Price"}
	}
	{
		type job struct {
			OrderID, Cents, Discount, Tip int
			Note                          string
			Lines                         []jobLine
		}
		releases["added"] = release{run: jobError[job]}
	}
	{
		type job struct{ OrderID int }
		releases["removed"] = release{run: jobError[job]}
	}
	{
		type job struct {
			OrderID, Cents, Tip int
			DueAt               time.Time
		}
		releases["added, and removed ones are zero or of other types"] = release{run: jobError[job]}
	}
	{
		type job struct {
			OrderID int
			Tip     int `json:",omitempty"`
			Tax     *int
		}
		releases["added as optional, and others removed"] = release{run: jobError[job]}
	}
	{
		type job struct {
			OrderID     int
			AmountCents int `json:"Cents"`
		}
		releases["renamed under its former tag"] = release{run: jobError[job]}
	}
	type otherType struct{ OrderID, Tip int }
	releases["a partial reader"] = release{run: jobError[otherType]}

	for name, c := range releases {
		for _, codec := range []transport.Codec{transport.JSON, interopjson.Codec{Names: interopjson.CamelCase}} {
			got := c.run(t, codec)
			if (got == "") != (c.refused == "") || !strings.Contains(got, c.refused) || strings.Contains(got, "500") {
				t.Errorf("%s, with %T: the error is %q", name, codec, got)
			}
		}
	}
}
