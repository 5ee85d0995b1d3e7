// Package calendar computes the occurrences of a cron expression in a time zone, or of an interval.
package calendar

import (
	"errors"
	"fmt"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

// minInterval is the shortest interval of a schedule.
const minInterval = time.Second

// Calendar is the result of Parse.
type Calendar struct {
	every time.Duration
	spec  *cron.SpecSchedule // evaluated in UTC, which stands for the zone's wall clock
	zone  *time.Location
}

// Parse takes the fields of a gocap.Schedule. With an error, it returns the name of the one that is at fault.
func Parse(expression, zone string, every time.Duration) (c Calendar, field string, err error) {
	switch {
	case expression == "" && every == 0:
		return c, "Cron", errors.New(`is required unless Every is set; an example is "30 2 * * *"`)
	case expression != "" && every != 0:
		return c, "Every", errors.New("cannot be combined with Cron")
	case expression == "" && zone != "":
		return c, "TimeZone", errors.New("has no effect on Every; use Cron for a time of day")
	case expression == "" && every < minInterval:
		return c, "Every", fmt.Errorf("%s is less than %s", every, minInterval)
	case expression == "":
		return Calendar{every: every}, "", nil
	case zone == "Local":
		return c, "TimeZone", errors.New(`"Local" can differ between instances; name the zone, such as "Europe/Berlin"`)
	}
	if c.zone, err = time.LoadLocation(zone); err != nil {
		return c, "TimeZone", fmt.Errorf(`%w; use a name such as "Europe/Berlin", and import _ "time/tzdata" if the system has no time zone database`, err)
	}
	if c.spec, err = parseCron(expression); err != nil {
		return c, "Cron", fmt.Errorf("%.100q: %w", expression, err)
	}
	return c, "", nil
}

func parseCron(expression string) (*cron.SpecSchedule, error) {
	expression = strings.TrimSpace(expression)
	if strings.Contains(expression, "TZ=") {
		return nil, errors.New("give the zone in TimeZone")
	}
	// DowOrDom is the rule of crontab: if both day fields are restricted, either may match.
	parser := cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor | cron.Extended | cron.DowOrDom)
	parsed, err := parser.Parse(spellOut(expression))
	if err != nil {
		return nil, err
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok {
		return nil, errors.New("it names no time of day; use Every for an interval")
	}
	spec.Location = time.UTC
	spec.MaxSearchYears = 50 // the fifth Monday of February can be 40 years away
	if spec.Next(time.Unix(0, 0)).IsZero() {
		return nil, errors.New("no date matches it")
	}
	return spec, nil
}

// Next returns the first occurrence after t.
//
// When the zone's offset changes, an expression that names hours keeps to the wall clock: times that
// are skipped are due once, at the change, and times that are repeated are due only the first time.
// An expression for every hour keeps to elapsed time.
func (c Calendar) Next(t time.Time) time.Time {
	if c.spec == nil {
		return time.Unix(0, 0).UTC().Add(t.Sub(time.Unix(0, 0)).Truncate(c.every)).Add(c.every)
	}
	const allHours = 1<<24 - 1
	namesHours := c.spec.Hour&allHours != allHours
	for at := t; ; { // each pass covers the period of one offset
		start, end := at.In(c.zone).ZoneBounds()
		if !end.IsZero() && !end.After(at) { // for a zone's rule, Go ends each year after 365 days
			end = at.Add(24 * time.Hour)
		}
		offset := c.offset(at)
		before := start.Add(-time.Second)
		from := latest(t, before).Add(offset) // a time of the wall clock
		if namesHours && !start.IsZero() {
			if reached := before.Add(c.offset(before)); t.Before(start) || reached.After(from) {
				from = reached
			}
		}
		if next := latest(c.spec.Next(from.UTC()).Add(-offset), start); end.IsZero() || next.Before(end) {
			return next.UTC()
		}
		at = end
	}
}

func (c Calendar) offset(t time.Time) time.Duration {
	_, seconds := t.In(c.zone).Zone()
	return time.Duration(seconds) * time.Second
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
