package display

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/overview"
)

// FormatAge returns the time since t, such as "3h", or "in 3h" if t is in the future. A zero t gives "-".
func FormatAge(t, now time.Time) string {
	switch {
	case t.IsZero():
		return "-"
	case t.After(now):
		return "in " + overview.Span(t.Sub(now))
	}
	return overview.Span(now.Sub(t))
}

// FormatTime returns t with its age, or "" if t is zero.
func FormatTime(t, now time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Format(time.RFC3339) + " (" + FormatAge(t, now) + ")"
}

// FormatDue returns a due time relative to now, such as "in 9m" or "9m ago".
func FormatDue(t, now time.Time) string {
	if t.After(now) {
		return "in " + overview.Span(t.Sub(now))
	}
	return overview.Span(now.Sub(t)) + " ago"
}

// FormatCount formats n. If counting stopped at n, it marks n as a lower bound: "10,000+".
func FormatCount(n int64, more bool) string {
	if more {
		return Number(n) + "+"
	}
	return fmt.Sprint(n)
}

// Pluralize returns a count with its noun, such as "1 event" or "2 events".
func Pluralize[N int | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// OrDash returns text, or "-" if it is empty.
func OrDash(text string) string { return cmp.Or(text, "-") }

// FormatList joins items with commas.
func FormatList(items []string) string { return OrDash(strings.Join(items, ", ")) }

// MapSlice returns the text of each item.
func MapSlice[T any](items []T, text func(T) string) (texts []string) {
	for _, item := range items {
		texts = append(texts, text(item))
	}
	return texts
}

// IDOrDash formats id, or returns "-" for the nil ID.
func IDOrDash(id uuid.UUID) string {
	if id == uuid.Nil {
		return "-"
	}
	return id.String()
}

// LabelFirst returns text as the label of the first row of a list, and "" for the other rows.
func LabelFirst(i int, text string) string {
	if i > 0 {
		return ""
	}
	return text
}
