package journal

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

var (
	timeOfDay      = regexp.MustCompile(`[T ]\d\d?:\d\d(:\d\d(\.\d+)?)?( [AP]M)?$`)
	dateSeparators = regexp.MustCompile(`\b[-/., ]+\b`)
	shortYear      = regexp.MustCompile(`^\d\d?[-/. ]\w+[-/. ]\d\d$`)
)

// dateReadings parses field in both orders, day first and month first. An impossible reading is zero. The two are equal
// if the year comes first or the month is named. A local time of day is ignored.
func dateReadings(field string) (dayFirst, monthFirst Date) {
	if d, err := ParseDate(field); err == nil {
		return d, d
	}
	s := timeOfDay.ReplaceAllString(strings.TrimSpace(field), "")
	if d := parseDateLayouts(s, "2006 1 2", "20060102", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006"); !d.IsZero() {
		return d, d
	}
	return parseDateLayouts(s, "2 1 2006"), parseDateLayouts(s, "1 2 2006")
}

// parseDateLayouts parses s in the first layout that fits, or returns zero. A space in a layout matches any separator.
func parseDateLayouts(s string, layouts ...string) Date {
	s = dateSeparators.ReplaceAllString(s, " ")
	for _, layout := range layouts {
		// Eight digits with an early year are more likely DDMMYYYY.
		if t, err := time.Parse(layout, s); err == nil && t.Year() > 0 && (!allDigits(s) || t.Year() >= 1900) {
			return Date{Year: t.Year(), Month: t.Month(), Day: t.Day()}
		}
	}
	return Date{}
}

func invalidDateReason(field string) string {
	switch {
	case shortYear.MatchString(field):
		return "ambiguous: the year has two digits"
	case len(field) == 5 && allDigits(field):
		return "ambiguous: a spreadsheet's day number may count from 1900 or 1904"
	}
	return "not a valid date"
}

const commentDate = `\d+(?:[-/.]\d+)+`

var (
	// A tag's name is the word before a colon. Its value ends at a comma or with the line.
	commentTag    = regexp.MustCompile(`([^\s:]+):[ \t]*(` + commentDate + `)?[^,\n]*,?`)
	bracketedDate = regexp.MustCompile(`\[(` + commentDate + `)(?:=[-/.\d]+)?\]`)
)

// postingDate returns the first date in a posting's comment, written "date:DATE" or "[DATE]", or zero if there is none.
// A date without a year gets the given year. ok is false if the date is invalid.
func postingDate(comment string, year int) (d Date, ok bool) {
	text, at := "", len(comment)
	if m := bracketedDate.FindStringSubmatchIndex(comment); m != nil {
		text, at = comment[m[2]:m[3]], m[0]
	}
	for _, m := range commentTag.FindAllStringSubmatchIndex(comment[:at], -1) {
		if comment[m[2]:m[3]] == "date" && m[4] >= 0 {
			text = comment[m[4]:m[5]]
			break
		}
	}
	if text == "" {
		return Date{}, true
	}
	if d = parseDateLayouts(text, "2006 1 2"); d.IsZero() {
		d = parseDateLayouts(strconv.Itoa(year)+" "+text, "2006 1 2")
	}
	return d, !d.IsZero()
}
