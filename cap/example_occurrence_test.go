package cap_test

import (
	"fmt"
	"time"

	"github.com/capbus/gocap/cap"
)

// On this night, daylight saving skips 02:30 in Berlin, so the schedule is due at the change.
func ExampleNextOccurrence() {
	noon := time.Date(2027, time.March, 27, 12, 0, 0, 0, time.UTC)
	fmt.Println(cap.NextOccurrence(cap.Schedule{Cron: "30 2 * * *", TimeZone: "Europe/Berlin"}, noon))
	fmt.Println(cap.NextOccurrence(cap.Schedule{Every: 15 * time.Minute}, noon))
	_, err := cap.NextOccurrence(cap.Schedule{Every: time.Millisecond}, noon)
	fmt.Println(err)
	// Output:
	// 2027-03-28 01:00:00 +0000 UTC <nil>
	// 2027-03-27 12:15:00 +0000 UTC <nil>
	// cap: next occurrence: Every: 1ms is less than 1s
}
