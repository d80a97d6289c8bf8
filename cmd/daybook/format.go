package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/cmd/daybook/internal/display"
	"github.com/daybook-go/daybook/internal/ops/overview"
)

// formatAge returns the time since t, such as "3h", or "in 3h" if t is in the future. A zero t gives "-".
func formatAge(t, now time.Time) string {
	switch {
	case t.IsZero():
		return "-"
	case t.After(now):
		return "in " + overview.Span(t.Sub(now))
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

// formatDue returns a due time relative to now, such as "in 9m" or "9m ago".
func formatDue(t, now time.Time) string {
	if t.After(now) {
		return "in " + overview.Span(t.Sub(now))
	}
	return overview.Span(now.Sub(t)) + " ago"
}

// formatCount formats n. If counting stopped at n, it marks n as a lower bound: "10,000+".
func formatCount(n int64, more bool) string {
	if more {
		return display.Number(n) + "+"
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

func orDash(text string) string { return cmp.Or(text, "-") }

func formatList(items []string) string { return orDash(strings.Join(items, ", ")) }

// mapSlice returns the text of each item.
func mapSlice[T any](items []T, text func(T) string) (texts []string) {
	for _, item := range items {
		texts = append(texts, text(item))
	}
	return texts
}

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
