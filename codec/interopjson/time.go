package interopjson

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	errTime  = expectedError(`a time such as "2006-01-02T15:04:05Z", or epoch milliseconds`)
	errZone  = expectedError("a time with a zone; set interopjson.Codec.Zone to the sender's zone")
	errEpoch = expectedError("whole epoch milliseconds, but the number looks like seconds; set interopjson.Codec.EpochUnit")
)

var (
	// Java omits zero seconds, and may append the zone's name in brackets.
	isoTime     = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:[.,]\d+)?)?(?: ?(Z|[+-]\d\d)(?::?(\d\d))?(?:\[[^]]+\])?)?)?$`)
	dotNetDate  = regexp.MustCompile(`^/Date\((-?\d+)(?:[+-]\d{4})?\)/$`)
	quotedEpoch = regexp.MustCompile(`^(\d{10}|\d{13})$`) // other lengths may be dates, such as 20060102
	epochNumber = regexp.MustCompile(`^((-?)\d+)(\.\d+)?$`)
)

func (c Codec) parseTime(text string) (time.Time, error) {
	if m := dotNetDate.FindStringSubmatch(text); m != nil {
		return Codec{EpochUnit: time.Millisecond}.parseEpoch(m[1])
	}
	if quotedEpoch.MatchString(text) {
		return c.parseEpoch(text)
	}
	m := isoTime.FindStringSubmatch(strings.ToUpper(text))
	if m == nil {
		return parseTimeOnly(text)
	}
	clock, offset := m[1]+"T"+cmp.Or(m[2], "00:00")+cmp.Or(m[3], ":00"), m[4]
	if len(offset) > 1 || m[5] != "" {
		offset += ":" + cmp.Or(m[5], "00")
	}
	switch t, err := time.Parse(time.RFC3339, clock+cmp.Or(offset, "Z")); {
	case err != nil:
		return time.Time{}, errTime
	case offset != "" || t.IsZero() || m[2] == "" && c.Zone == nil:
		return t, nil
	case c.Zone == nil:
		return time.Time{}, errZone
	}
	return time.ParseInLocation("2006-01-02T15:04:05", clock, c.Zone)
}

// parseTimeOnly returns a time on the day of the zero time.
func parseTimeOnly(text string) (time.Time, error) {
	d, err := parseTimeSpan(text)
	if err != nil || d < 0 || d >= 24*time.Hour {
		return time.Time{}, errTime
	}
	return time.Time{}.Add(d), nil
}

// Unix times of the years 1, 2001, 2100 and 10000.
const (
	minSeconds       = -62_135_596_800
	minLikelySeconds = 1_000_000_000
	maxLikelySeconds = 4_102_444_800
	maxSeconds       = 253_402_300_800
)

func (c Codec) parseEpoch(text string) (time.Time, error) {
	m := epochNumber.FindStringSubmatch(text)
	if m == nil {
		return time.Time{}, errTime
	}
	n, err := strconv.ParseInt(m[1], 10, 64)
	if c.EpochUnit == 0 && (m[3] != "" || n >= minLikelySeconds && n < maxLikelySeconds) {
		return time.Time{}, errEpoch
	}
	t, unit := time.UnixMilli(n), "ms"
	if c.EpochUnit == time.Second {
		t = time.Unix(n, 0)
		unit = "s"
	}
	if err != nil || t.Unix() < minSeconds || t.Unix() >= maxSeconds {
		return time.Time{}, expectedError("an epoch time in the years 1 to 9999; check interopjson.Codec.EpochUnit")
	}
	fraction, err := time.ParseDuration(m[2] + "0" + m[3] + unit)
	return t.Add(fraction).UTC(), err
}
