package main

import (
	"fmt"

	"github.com/capbus/gocap/internal/testkit/examplelog"
)

// What the program prints, whatever the moment.
func Example() {
	logged := examplelog.Capture()
	main()
	fmt.Print(examplelog.Unintended(logged, "the log is full", "a statement wrote through the plain pool"))
	// Output:
	// with the inbox transaction, charges: 1
	// without the inbox transaction, charges: 3
}
