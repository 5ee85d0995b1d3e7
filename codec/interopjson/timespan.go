package interopjson

import (
	"fmt"
	"regexp"
	"strconv"
	"time"
)

// DateOnly is written and read as .NET's type of that name and Java's LocalDate: "2006-01-02".
type DateOnly time.Time

// MarshalText implements encoding.TextMarshaler. The date is that of the time's own zone.
func (d DateOnly) MarshalText() ([]byte, error) {
	return time.Time(d).AppendFormat(nil, time.DateOnly), nil
}

// UnmarshalText implements encoding.TextUnmarshaler. The result is midnight in UTC.
func (d *DateOnly) UnmarshalText(text []byte) error {
	t, err := time.Parse(time.DateOnly, string(text))
	if err != nil {
		return expectedError(`a date such as "2006-01-02"`)
	}
	*d = DateOnly(t)
	return nil
}

const errTimeSpan = expectedError(`a duration such as "1.02:30:00" of at most 292 years, or a number of nanoseconds`)

// timeSpan is [-][days.]hh:mm:ss[.fraction]. It includes TimeOnly, and Java's LocalTime, which omits zero seconds.
var timeSpan = regexp.MustCompile(`^(-?)(?:(\d{1,8})\.)?([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d(?:\.\d{1,9})?))?$`)

func parseTimeSpan(text string) (time.Duration, error) {
	m := timeSpan.FindStringSubmatch(text)
	if m == nil {
		return 0, errTimeSpan
	}
	days, _ := strconv.Atoi(m[2]) // 0 if there are none
	d, err := time.ParseDuration(fmt.Sprintf("%s%dh%sh%sm0%ss", m[1], int64(days)*24, m[3], m[4], m[5]))
	if err != nil {
		return 0, errTimeSpan
	}
	return d, nil
}

// formatTimeSpan truncates to .NET's resolution of 100 ns.
func formatTimeSpan(d time.Duration) (text string) {
	const day = 24 * time.Hour
	if d = d.Truncate(100); d < 0 {
		text = "-"
		d = -d
	}
	if d >= day {
		text += fmt.Sprintf("%d.", d/day)
	}
	text += fmt.Sprintf("%02d:%02d:%02d", d%day/time.Hour, d%time.Hour/time.Minute, d%time.Minute/time.Second)
	if d%time.Second != 0 {
		text += fmt.Sprintf(".%07d", d%time.Second/100)
	}
	return text
}
