package rabbitmq

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

func TestArgumentsThatRemoveTheDeliveryLimit(t *testing.T) {
	t.Parallel()
	for limit, want := range map[any]bool{-1: true, int16(-1): true, int32(-2): true, noLimit: true, int(noLimit): true, 0: false, 20: false, "-1": false, nil: false} {
		q := queueSpec{args: amqp091.Table{argType: "quorum", argDeliveryLimit: limit}}
		if got := q.hasNoDeliveryLimit(); got != want {
			t.Errorf("%T %v means no limit: %t", limit, limit, got)
		}
	}
}
