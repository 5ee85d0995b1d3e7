package main

import (
	"fmt"

	"github.com/capbus/gocap/internal/testkit/examplelog"
)

func Example() {
	logged := examplelog.Capture()
	main()
	fmt.Print(examplelog.Unintended(logged))
	// Output:
	// instance 0 has the reply: 1200 cents
	// instance 1 has the reply: 1200 cents
	// instance 2 has the reply: 1200 cents
	// instance 0 has evicted: lamp
	// instance 1 has evicted: lamp
	// instance 2 has evicted: lamp
}
