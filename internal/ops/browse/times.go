package browse

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// timeFilter captures the date, the hour and minute, the seconds, and the sign, hours and minutes of the offset. The console's
// times.js must add an offset to every form that has none.
var timeFilter = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)(?:(?:T| +)(\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? *(?:Z|(?:UTC|GMT)?(?:([+-])([01]?\d|2[0-3])(?::?([0-5]\d))?)?))?$`)

// ParseTime reads a time filter: a date or time, in UTC unless it has an offset, or an age such as "90m" or "1d". It
// takes the forms in which the console and the CLI show them. Empty text is the zero time.
func ParseTime(field, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if t, ok := parseAge(text, now); ok {
		return t, nil
	}
	if m := timeFilter.FindStringSubmatch(text); m != nil {
		hours, _ := strconv.Atoi(m[5]) // 0 without an offset
		offset := fmt.Sprintf("%s%02d:%s", cmp.Or(m[4], "+"), hours, cmp.Or(m[6], "00"))
		if t, err := time.Parse(time.RFC3339, m[1]+"T"+cmp.Or(m[2], "00:00")+cmp.Or(m[3], ":00")+offset); err == nil {
			return t, nil
		}
	}
	return time.Time{}, invalid(field, text, "is not a time", "write 2026-01-02, 2026-01-02 15:04, a time with an offset such as +01:00, or an age such as 90m or 1d")
}

// parseAge returns the time that lies an age before now. A day has 24 hours.
func parseAge(text string, now time.Time) (time.Time, bool) {
	text = strings.NewReplacer("d ", "d", "h ", "h", "m ", "m").Replace(strings.TrimSuffix(text, " ago"))
	if days, rest, found := strings.Cut(text, "d"); found {
		n, err := strconv.ParseUint(days, 10, 16)
		if err != nil {
			return time.Time{}, false
		}
		now, text = now.Add(-time.Duration(n)*24*time.Hour), cmp.Or(rest, "0")
	}
	age, err := time.ParseDuration(text)
	return now.Add(-age), err == nil && age >= 0
}
