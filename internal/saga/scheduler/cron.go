package scheduler

import (
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // for systems without zone data

	"github.com/adhocore/gronx"
)

type cronField struct {
	name     string
	min, max int
	names    []string // month or weekday names, starting at min
	special  *regexp.Regexp
}

var cronFields = [...]cronField{
	{name: "second", min: 0, max: 59},
	{name: "minute", min: 0, max: 59},
	{name: "hour", min: 0, max: 23},
	{name: "day of the month", min: 1, max: 31, special: regexp.MustCompile(`^(L|([1-9]|[12]\d|3[01])W)$`)},
	{name: "month", min: 1, max: 12, names: strings.Fields("JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC")},
	{name: "weekday", min: 0, max: 7, names: strings.Fields("SUN MON TUE WED THU FRI SAT"), special: regexp.MustCompile(`^[0-7](L|#[1-5])$`)},
}

// cron is a parsed expression, normalized to six fields without names.
type cron struct {
	expr string
	// absolute is set if the minute or hour starts with a star. Such an expression keeps its pace when clocks change.
	absolute bool
	// hashed is set if the minute is H.
	hashed bool
}

// parseCron parses an expression of five fields, or of six with the second first. It validates more strictly than
// gronx, which finds some errors only when it evaluates the affected time.
func parseCron(text string) (cron, error) {
	parts := strings.Fields(strings.ToUpper(text))
	if len(parts) == 5 {
		parts = append([]string{"0"}, parts...)
	}
	if len(parts) != 6 {
		return cron{}, fmt.Errorf("has %d fields: write minute, hour, day of the month, month and weekday, e.g. 30 2 * * *, optionally preceded by the second", len(parts))
	}
	c := cron{absolute: parts[1][0] == '*' || parts[2][0] == '*', hashed: parts[1] == "H"}
	for i, f := range cronFields {
		if i == 1 && c.hashed {
			continue
		}
		items := strings.Split(parts[i], ",")
		for n, item := range items {
			parsed, err := f.parseItem(item)
			if err == nil && parsed == "*" && len(items) > 1 {
				err = fmt.Errorf("has a * in a list: write * alone")
			}
			if err != nil {
				return cron{}, fmt.Errorf("has %q for the %s, which %w", parts[i], f.name, err)
			}
			items[n] = parsed
		}
		parts[i] = strings.Join(items, ",")
	}
	c.expr = strings.Join(parts, " ")
	return c, nil
}

// parseItem validates one item of a comma-separated list, and replaces names with numbers.
func (f cronField) parseItem(item string) (string, error) {
	if f.special != nil {
		plain := item
		if len(item) > 3 {
			if v, ok := f.lookupName(item[:3]); ok {
				plain = strconv.Itoa(v) + item[3:]
			}
		}
		if f.special.MatchString(plain) {
			return plain, nil
		}
	}
	span, step, stepped := strings.Cut(item, "/")
	if stepped {
		if n, err := parseDigits(step); err != nil || n < 1 || n > f.max {
			return "", fmt.Errorf("has the step %q: write a number from 1 to %d; for a longer interval, use the field of a larger unit", step, f.max)
		}
		step = "/" + step
	}
	if span == "*" {
		return span + step, nil
	}
	from, to, ranged := strings.Cut(span, "-")
	first, err := f.parseValue(from)
	if err != nil {
		return "", err
	}
	if !ranged {
		if stepped && first > f.lastDistinct() {
			return "", fmt.Errorf("begins with 7: write 0 for Sunday")
		}
		if stepped && f.lastDistinct() < f.max { // gronx would step on to weekday 7, and so add Sunday
			return strconv.Itoa(first) + "-" + strconv.Itoa(f.lastDistinct()) + step, nil
		}
		return strconv.Itoa(first) + step, nil
	}
	last, err := f.parseValue(to)
	if err != nil {
		return "", err
	}
	if first > last {
		return "", fmt.Errorf("has the range %s, which runs backwards: write two ranges", span)
	}
	return strconv.Itoa(first) + "-" + strconv.Itoa(last) + step, nil
}

// lastDistinct returns the largest value that is not an alias. Weekday 7 is an alias of 0.
func (f cronField) lastDistinct() int {
	if n := len(f.names); n > 0 {
		return f.min + n - 1
	}
	return f.max
}

func (f cronField) parseValue(text string) (int, error) {
	if v, ok := f.lookupName(text); ok {
		return v, nil
	}
	v, err := parseDigits(text)
	if err != nil || v < f.min || v > f.max {
		return 0, fmt.Errorf("has %q: write a number from %d to %d", text, f.min, f.max)
	}
	return v, nil
}

func (f cronField) lookupName(text string) (int, bool) {
	i := slices.Index(f.names, text)
	return f.min + i, i >= 0
}

// parseDigits is like [strconv.Atoi], but rejects signs.
func parseDigits(text string) (int, error) {
	n, err := strconv.ParseUint(text, 10, 31)
	return int(n), err
}

// forTenant replaces an H with the minute of the job and tenant.
func (c cron) forTenant(job, tenant string) cron {
	if c.hashed {
		parts := strings.Fields(c.expr)
		parts[1] = strconv.Itoa(hashMinute(job, tenant))
		c.expr, c.hashed = strings.Join(parts, " "), false
	}
	return c
}

// hashMinute returns the minute for H. The hash must never change, so that tenants keep their minutes.
func hashMinute(job, tenant string) int {
	h := fnv.New64a()
	h.Write([]byte(job + "\x00" + tenant))
	return int(h.Sum64() % 60)
}

// nextAfter returns the first matching wall-clock time after wall. Wall-clock times are represented in UTC, because
// gronx does not handle the times that a zone repeats or skips.
func (c cron) nextAfter(wall time.Time) (time.Time, error) {
	next, err := gronx.NextTickAfter(c.expr, wall, false)
	if err != nil {
		return time.Time{}, fmt.Errorf("schedule: %q has no occurrence after %s: %w", c.expr, wall.Format(time.DateTime), err)
	}
	return next, nil
}

// calendar computes the slots of an expression in a time zone. It is immutable.
type calendar struct {
	cron cron
	zone *time.Location
}

// forTenant returns the calendar of one tenant.
func (c calendar) forTenant(job, tenant string) calendar {
	return calendar{c.cron.forTenant(job, tenant), c.zone}
}

// next returns the first slot after the given instant, in UTC. It is a pure function, so all processes agree.
//
// Between two clock changes, wall-clock time is UTC plus a constant, so next searches one such period at a time. An
// absolute expression fires whenever the wall clock matches. Any other fires once per matching wall-clock time: at the
// first occurrence of a repeated time, and at the end of the gap for a skipped time.
func (c calendar) next(after time.Time) (time.Time, error) {
	at := after.In(c.zone)
	begin, end := zoneBounds(at)
	offset := offsetAt(at)
	wall := at.UTC().Add(offset)
	if !c.cron.absolute && !begin.IsZero() {
		// Skip the wall-clock times that already occurred before the clocks went back.
		if repeatedUntil := begin.UTC().Add(offsetAt(begin.Add(-1)) - time.Second); wall.Before(repeatedUntil) {
			wall = repeatedUntil
		}
	}
	match, err := c.cron.nextAfter(wall)
	if err != nil {
		return time.Time{}, err
	}
	for range maxZonePeriods {
		slot := match.Add(-offset)
		if end.IsZero() || slot.Before(end) {
			return slot, nil
		}
		change := end.In(c.zone)
		offset = offsetAt(change)
		switch wallAfter := change.UTC().Add(offset); {
		case !c.cron.absolute && match.Before(wallAfter):
			return change.UTC(), nil
		case c.cron.absolute && (match.Before(wallAfter) || !wallAfter.After(wall)): // the match was skipped, or earlier times repeat
			if match, err = c.cron.nextAfter(wallAfter.Add(-time.Second)); err != nil {
				return time.Time{}, err
			}
		}
		_, end = zoneBounds(change)
	}
	return time.Time{}, fmt.Errorf("schedule: %q in %s has no slot after %s within %d changes of the clocks",
		c.cron.expr, c.zone, after.UTC().Format(time.RFC3339), maxZonePeriods)
}

// maxZonePeriods covers 100 years. A year has two clock changes and up to two period ends at New Year; see zoneBounds.
const maxZonePeriods = 400

// zoneBounds is t.ZoneBounds with an end that is zero or after t. Where Go computes transitions from a rule, it ends the
// last period of a year after 365 days, which on 31 December of a leap year is in the past.
func zoneBounds(t time.Time) (begin, end time.Time) {
	begin, end = t.ZoneBounds()
	if !end.IsZero() && !end.After(t) {
		end = time.Date(t.UTC().Year()+1, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
	return begin, end
}

func offsetAt(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
