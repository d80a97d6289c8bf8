package main

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/overview"
)

// formatAge returns the time since t, such as "3h", or "in 3h" if t is in the future. A zero t gives "-".
func formatAge(t, now time.Time) string {
	switch {
	case t.IsZero():
		return "-"
	case t.After(now):
		return formatDue(t, now)
	}
	return overview.Span(now.Sub(t))
}

// formatTime returns t with its age, or "" if t is zero.
func formatTime(t, now time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Format(time.RFC3339) + " (" + formatAge(t, now) + ")"
}

// formatDue returns a due time relative to now, such as "in 9m" or "9m ago". A time that is too far ahead for a
// Duration gives its year.
func formatDue(t, now time.Time) string {
	if t.Sub(now) == math.MaxInt64 {
		return fmt.Sprintf("in the year %d", t.Year())
	}
	if t.After(now) {
		return "in " + overview.Span(t.Sub(now))
	}
	return overview.Span(now.Sub(t)) + " ago"
}

// formatNumber formats n with thousands separators, or with three significant digits below 100.
func formatNumber[N int64 | float64](n N) string {
	if n < 100 {
		return fmt.Sprintf("%.3g", float64(n))
	}
	text := fmt.Sprintf("%.0f", float64(n))
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// formatCount formats n. If counting stopped at n, it marks n as a lower bound: "10,000+".
func formatCount(n int64, more bool) string {
	if more {
		return formatNumber(n) + "+"
	}
	return fmt.Sprint(n)
}

// pluralize returns a count with its noun, such as "1 event" or "2 events".
func pluralize[N int | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// orDash returns text, or "-" if it is empty.
func orDash(text string) string { return cmp.Or(text, "-") }

// formatList joins items with commas.
func formatList(items []string) string { return orDash(strings.Join(items, ", ")) }

// mapSlice returns the text of each item.
func mapSlice[T any](items []T, text func(T) string) (texts []string) {
	for _, item := range items {
		texts = append(texts, text(item))
	}
	return texts
}

// idOrDash formats id, or returns "-" for the nil ID.
func idOrDash(id uuid.UUID) string {
	if id == uuid.Nil {
		return "-"
	}
	return id.String()
}

// labelFirst returns text as the label of the first row of a list, and "" for the other rows.
func labelFirst(i int, text string) string {
	if i > 0 {
		return ""
	}
	return text
}
