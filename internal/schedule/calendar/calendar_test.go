package calendar_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/capbus/gocap/internal/schedule/calendar"
)

func TestOccurrences(t *testing.T) {
	t.Parallel()
	const berlin = "Europe/Berlin"
	for _, c := range []struct {
		name, cron, zone string
		every            time.Duration
		from, want       string
	}{
		{"skipped time", "30 2 * * *", berlin, 0, "2027-03-27T00:00:00Z", "03-27 02:30 CET, 03-28 03:00 CEST, 03-29 02:30 CEST"},
		{"repeated time", "30 2 * * *", berlin, 0, "2027-10-30T00:00:00Z", "10-30 02:30 CEST, 10-31 02:30 CEST, 11-01 02:30 CET"},
		{"start in the repeated hour", "30 2 * * *", berlin, 0, "2027-10-31T01:10:00Z", "11-01 02:30 CET"},
		{"several skipped times", "0,30 2,3 * * *", berlin, 0, "2027-03-28T00:00:00Z", "03-28 03:00 CEST, 03-28 03:30 CEST, 03-29 02:00 CEST"},
		{"after the repeated hour", "0 2,3 * * *", berlin, 0, "2027-10-30T23:00:00Z", "10-31 02:00 CEST, 10-31 03:00 CET"},
		{"hourly in spring", "30 * * * *", berlin, 0, "2027-03-28T00:00:00Z", "03-28 01:30 CET, 03-28 03:30 CEST"},
		{"hourly in autumn", "0 * * * *", berlin, 0, "2027-10-30T23:30:00Z", "10-31 02:00 CEST, 10-31 02:00 CET, 10-31 03:00 CET"},
		{"skipped midnight", "@daily", "America/Havana", 0, "2027-03-13T00:00:00Z", "03-13 00:00 CST, 03-14 01:00 CDT, 03-15 00:00 CDT"},
		{"half an hour skipped", "15 2 * * *", "Australia/Lord_Howe", 0, "2027-10-02T00:00:00Z", "10-03 02:30 +11, 10-04 02:15 +11"},
		{"across two changes", "0 12 1 1 *", berlin, 0, "2027-01-02T00:00:00Z", "01-01 12:00 CET"},
		{"either day field", "0 0 13 * FRI", "", 0, "2027-01-07T00:00:00Z", "01-08 00:00 UTC, 01-13 00:00 UTC, 01-15 00:00 UTC"},
		{"last day", "0 0 L * *", "", 0, "2028-01-31T00:00:00Z", "02-29 00:00 UTC, 03-31 00:00 UTC"},
		{"Sunday as 7", "0 0 * * 7", "", 0, "2027-01-01T00:00:00Z", "01-03 00:00 UTC"},
		{"interval", "", "", 90 * time.Minute, "2027-01-01T00:00:00Z", "01-01 01:30 UTC, 01-01 03:00 UTC"},
	} {
		cal, _, err := calendar.Parse(c.cron, c.zone, c.every)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		zone, _ := time.LoadLocation(c.zone)
		at, _ := time.Parse(time.RFC3339, c.from)
		var got []string
		for range strings.SplitSeq(c.want, ", ") {
			at = cal.Next(at)
			got = append(got, at.In(zone).Format("01-02 15:04 MST"))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %s, want %s", c.name, strings.Join(got, ", "), c.want)
		}
	}
}

// The years include the end of each zone's table of changes, after which Go computes them from a rule.
func TestDailyIsDueOnceADay(t *testing.T) {
	t.Parallel()
	const seed = 51
	firstYear, years := 2027, 15
	if testing.Short() {
		firstYear, years = 2037, 5 // with the first leap year after the tables
	}
	dice := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // a seeded test
	for _, name := range []string{"Europe/Berlin", "America/New_York", "America/Santiago", "Australia/Lord_Howe", "Africa/Casablanca", "Asia/Kolkata"} {
		zone, _ := time.LoadLocation(name)
		for _, cron := range []string{"0 0 * * *", "30 1 * * *", "0 2 * * *", "30 2 * * *", "0 3 * * *", "30 23 * * *"} {
			cal, _, err := calendar.Parse(cron, name, 0)
			if err != nil {
				t.Fatal(err)
			}
			at := cal.Next(time.Date(firstYear, 1, 1, 12, 0, 0, 0, zone))
			for range years * 365 {
				next, day := cal.Next(at), at.In(zone)
				if want := time.Date(day.Year(), day.Month(), day.Day()+1, 12, 0, 0, 0, zone); next.In(zone).Format(time.DateOnly) != want.Format(time.DateOnly) {
					t.Fatalf("%q in %s: %s follows %s", cron, name, next.In(zone), day)
				}
				if between := at.Add(time.Duration(dice.Int64N(int64(next.Sub(at))))); !cal.Next(between).Equal(next) {
					t.Fatalf("seed %d, %q in %s: %s follows %s, want %s", seed, cron, name, cal.Next(between), between, next)
				}
				at = next
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"30 2 * * *", "@daily", "@every 1h", "0 0 L * *", "0 0 * 2 MON#5", "0 0 30 2 *", "TZ=UTC * * * * *", "*/0 * * * *", "@manual"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, cron string) {
		cal, field, err := calendar.Parse(cron, "Europe/Berlin", 0)
		if from := time.Date(2027, 3, 28, 0, 59, 59, 5, time.UTC); err == nil && !cal.Next(from).After(from) {
			t.Errorf("%q: %s follows %s", cron, cal.Next(from), from)
		}
		if err != nil && field != "Cron" {
			t.Errorf("%q: the error %v is blamed on %q", cron, err, field)
		}
	})
}
