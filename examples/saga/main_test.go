package main

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/internal/testkit/examplelog"
)

func TestSuccessRefusalAndTimeout(t *testing.T) {
	t.Parallel()
	examplelog.Check(t, examplelog.Capture(), "the gateway's answer was lost")
	const want = `order-1, valid card
  stock: reserved for order-1
  payment: charged
  stock: shipped from warehouse north
  order: approved order-1
  => completed
order-2, expired card
  stock: reserved for order-2
  stock: released for order-2
  order: rejected order-2
  => compensated
     step payment refused: card declined
order-3, flaky card
  stock: reserved for order-3
  payment: charged
  payment: refunded order-3
  stock: released for order-3
  order: rejected order-3
  => compensated
     step payment timed out: no reply within 2s
`
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		if err := run(t.Context(), &out); err != nil || out.String() != want {
			t.Errorf("%v\n%s", err, &out)
		}
	})
}
