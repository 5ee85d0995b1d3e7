package cap_test

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// A handler replies to the topic that its message names. The reply commits together with the message's success.
func ExampleWithReplyTo() {
	type Price struct{ Cents int }
	ctx := context.Background()
	answered := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{
			subscribe.Reply("price.wanted", func(_ context.Context, product string) (Price, error) {
				return Price{Cents: 100 * len(product)}, nil
			}),
			subscribe.To("price.told", func(ctx context.Context, p Price) error {
				info, _ := cap.InfoFromContext(ctx)
				h := info.Message.Headers
				answered <- fmt.Sprintf("%d cents, in answer to %s (%s)", p.Cents, h["cap-corr-id"], h["cap-corr-seq"])
				return nil
			}),
		},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	const id = "01890a5d-ac96-774b-bcce-b302099a8057" // cap.NewID() makes one
	if err := bus.Publish(ctx, cap.NoTx, "price.wanted", "lamp", cap.WithID(id), cap.WithReplyTo("price.told")); err != nil {
		panic(err)
	}
	fmt.Println(<-answered)
	// Output: 400 cents, in answer to 01890a5d-ac96-774b-bcce-b302099a8057 (1)
}
