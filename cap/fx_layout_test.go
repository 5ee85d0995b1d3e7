//go:build !capnofx

package cap_test

import (
	"errors"
	"testing"

	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// separateLogs orders each topic by itself.
type separateLogs struct{ transport.Transport }

func (l separateLogs) Traits() transport.Traits {
	traits := l.Transport.Traits()
	traits.OrderPerTopic = true
	traits.SharedTopicSetting = "logs.Config.Topic"
	return traits
}

func TestSeparateTopicsAreRefusedForTheHandlersOfFx(t *testing.T) {
	t.Parallel()
	opts := cap.Options{Storage: testrig.NewStore(), Transport: separateLogs{testrig.NewQueue()}, DefaultGroupName: "billing", Registry: new(subscribe.Registry)}
	app := fx.New(fx.NopLogger, fx.Supply(opts), fx.Provide(cap.Module), cap.Handlers(func() []subscribe.Subscription {
		return []subscribe.Subscription{subscribe.To("order.placed", testrig.Discard[string]), subscribe.To("order.cancelled", testrig.Discard[string])}
	}))
	err := app.Start(t.Context())
	if field, ok := errors.AsType[*cap.FieldError](err); !ok || field.Field != "OrderPerTopic" {
		t.Errorf("Start returned %v", err)
	}
}
