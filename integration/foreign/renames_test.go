package foreign

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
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
	return handlerError[T](t, codec, waitingJob())
}

func handlerError[T any](t *testing.T, codec transport.Codec, published any) string {
	t.Helper()
	handled := 0
	bus := captest.NewWith(t, func(o *cap.Options) { o.Codec = codec }, subscribe.To("job", func(context.Context, T) error {
		handled++
		return nil
	}))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "job", published))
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

func TestRenamedFieldInAListIsRefused(t *testing.T) {
	t.Parallel()
	var waiting any
	{
		type line struct{ ID, Cents int }
		waiting = []line{{7, 500}}
	}
	type line struct{ ID, Price int }
	if got := handlerError[[]line](t, transport.JSON, waiting); !strings.Contains(got, "Price") {
		t.Errorf("the error is %q", got)
	}
	type otherType line
	if got := handlerError[[]otherType](t, transport.JSON, waiting); got != "" {
		t.Errorf("a partial reader has failed: %s", got)
	}
}

type generic[T any] struct{ Data T }

// account writes a member without a field, and leaves out its password.
type account struct{ Name, Password string }

func (a account) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]string{"kind": "account", "Name": a.Name})
}

func TestOtherMembersAreNoRename(t *testing.T) {
	t.Parallel()
	type placed struct{ OrderID, Cents int }
	type summary struct{ OrderID, Tip int }
	if got := handlerError[generic[summary]](t, transport.JSON, generic[placed]{placed{7, 500}}); got != "" {
		t.Errorf("with another type argument: %s", got)
	}
	if got := handlerError[account](t, transport.JSON, account{"ann", "secret"}); got != "" {
		t.Errorf("with MarshalJSON: %s", got)
	}
	if got := handlerError[account](t, transport.JSON, formerAccount()); !strings.Contains(got, "Login") {
		t.Errorf("with MarshalJSON and a renamed field, the error is %q", got)
	}
}

func formerAccount() any {
	type account struct{ Login string }
	return account{"ann"}
}

func TestRenamedFieldOfASchedulesPayloadIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		type job struct{ OrderID, AmountCents int }
		bus := captest.NewWith(t, func(o *cap.Options) {
			o.Schedules = []cap.Schedule{{Name: "charge", Topic: "job", Every: time.Minute, Payload: waitingJob()}}
		}, subscribe.To("job", func(_ context.Context, j job) error {
			t.Errorf("handled %+v", j)
			return nil
		}))
		time.Sleep(90 * time.Second)
		op, err := bus.Operator()
		harness.Must(t, err)
		page, err := op.List(t.Context(), operator.Filter{Box: operator.Received}, operator.Page{})
		harness.Must(t, err)
		if len(page.Messages) == 0 || !strings.Contains(page.Messages[0].LastError, "AmountCents") {
			t.Errorf("the inbox has %+v", page.Messages)
		}
	})
}

// The first release has Note, the second removes it, and the third adds Coupon.
func TestOmitemptyLetsJobsCrossThreeReleases(t *testing.T) {
	t.Parallel()
	type release struct {
		job any
		run func(*testing.T, transport.Codec, any) string
	}
	var first, firstAdvised, second, third, thirdAdvised release
	{
		type job struct{ Order, Note string }
		first = release{job{"7", "a gift"}, handlerError[job]}
	}
	{
		type job struct {
			Order string
			Note  string `json:",omitempty"`
		}
		firstAdvised = release{job{"7", "a gift"}, handlerError[job]}
	}
	{
		type job struct{ Order string }
		second = release{job{"7"}, handlerError[job]}
	}
	{
		type job struct{ Order, Coupon string }
		third = release{job{"7", "SPRING"}, handlerError[job]}
	}
	{
		type job struct {
			Order  string
			Coupon string `json:",omitempty"`
		}
		thirdAdvised = release{job{"7", "SPRING"}, handlerError[job]}
	}
	for _, codec := range []transport.Codec{transport.JSON, interopjson.Codec{}} {
		if got := third.run(t, codec, first.job); !strings.Contains(got, "give Coupon omitempty") {
			t.Errorf("with %T, the third release fails with %q", codec, got)
		}
		if got := first.run(t, codec, thirdAdvised.job); !strings.Contains(got, "give Note omitempty") {
			t.Errorf("with %T, a rollback to the first release fails with %q", codec, got)
		}
		for _, reader := range []release{firstAdvised, second, thirdAdvised} {
			for _, writer := range []release{first, firstAdvised, second, third, thirdAdvised} {
				if got := reader.run(t, codec, writer.job); got != "" {
					t.Errorf("with %T, the release of %+v fails for %+v: %s", codec, reader.job, writer.job, got)
				}
			}
		}
	}
}
