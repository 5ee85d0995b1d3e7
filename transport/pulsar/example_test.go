package pulsar_test

import (
	"fmt"
	"os"
	"strings"

	"github.com/capbus/gocap/transport/pulsar"
)

// Give the transport to a bus as Options.Transport. The token is read for each use, so it can be rotated.
func ExampleNew() {
	tr := pulsar.New(pulsar.Config{
		URL:       "pulsar+ssl://pulsar.example:6651",
		AdminURL:  "https://pulsar.example:8443",
		Namespace: "shop/orders",
		Topic:     "all",
		Token: func() (string, error) {
			token, err := os.ReadFile("/run/secrets/pulsar-token")
			return strings.TrimSpace(string(token)), err
		},
	})
	defer func() { _ = tr.Close() }() // after the bus has stopped
	fmt.Println(tr.Traits().Destination)
	// Output: pulsar://pulsar.example:6651/shop/orders/all
}
