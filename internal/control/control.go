// Package control names the events that Daybook itself appends to the log, to flush or advance a windowed projection.
package control

// The stream category and type of control events. Both are part of the stored format.
const (
	Category = "daybook_window"
	Type     = "daybook.window"
)

// Is reports whether an event of this category and type is a control event.
func Is(category, eventType string) bool { return category == Category && eventType == Type }
