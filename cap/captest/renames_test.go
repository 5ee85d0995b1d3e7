package captest_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/subscribe"
)

func TestRenamedFieldIsNoted(t *testing.T) {
	t.Parallel()
	type order struct {
		ID, Cents, Total int
		Tip              *int
		Tags             []string
		Note             string `json:",omitempty"`
	}
	type bodies struct {
		n    int
		text string
	}
	const old, renamed = `{"ID":1,"cents":4711}`, `{"ID":1,"AmountCents":4711}`
	for name, c := range map[string]struct {
		bodies []bodies
		noted  bool
	}{
		"renamed":           {[]bodies{{20, old}, {20, renamed}}, true},
		"not established":   {[]bodies{{19, old}, {30, renamed}}, false},
		"not in a row":      {[]bodies{{20, old}, {19, renamed}, {1, old}, {19, renamed}}, false},
		"only omitted":      {[]bodies{{20, old}, {20, `{"ID":1}`}}, false},
		"both are read":     {[]bodies{{20, old}, {20, `{"ID":1,"Total":2}`}}, false},
		"optional":          {[]bodies{{20, `{"ID":1,"Tip":1,"Tags":[],"Note":"a"}`}, {20, renamed}}, false},
		"beyond the sample": {[]bodies{{81, old}, {20, renamed}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				bus := captest.New(t, subscribe.To("order", func(context.Context, order) error { return nil }))
				for _, b := range c.bodies {
					for range b.n {
						if err := bus.Publish(t.Context(), cap.NoTx, "order", json.RawMessage(b.text)); err != nil {
							t.Fatal(err)
						}
					}
					captest.Drain(t, bus)
				}
				notes := func() string { return strings.Join(bus.Health(t.Context()).Notes, "\n") }
				if got := notes(); (got != "") != c.noted || c.noted && !strings.Contains(got, "field=Cents new_field=AmountCents") || strings.Contains(got, "4711") {
					t.Fatalf("notes: %q", got)
				}
				if c.noted {
					time.Sleep(time.Hour)
					if got := notes(); got != "" {
						t.Errorf("after an hour: %q", got)
					}
				}
			})
		})
	}
}
