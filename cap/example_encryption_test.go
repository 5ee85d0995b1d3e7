package cap_test

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// The body is encrypted in the outbox, the broker and the inbox. The handler gets the plaintext.
func Example_encryption() {
	ctx, handled := context.Background(), make(chan string, 1)
	secret := make([]byte, 32) // a real program loads this from its secret store
	_, _ = rand.Read(secret)
	keys, err := encryption.NewKeyRing("2026-12", map[string][]byte{"2026-12": secret})
	if err != nil {
		panic(err)
	}
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Encryption: encryption.New(encryption.Config{Keys: keys, Topics: []string{"patient.#"}, Mode: encryption.RefusePlaintext}),
		Subscriptions: []subscribe.Subscription{subscribe.To("patient.admitted", func(_ context.Context, name string) error {
			handled <- name
			return nil
		})},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "patient.admitted", "Ann"); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	// Output: Ann
}
