package eventstore

import (
	"cmp"
	"strconv"
)

// Position is the place of an event in the log of all streams. Positions order events, but they have gaps, so the
// distance between two has no meaning. The positions of concurrent appends interleave, so the events of one append need
// not be adjacent. Positions from different stores cannot be compared.
//
// The zero Position is before every event. Positions can be compared with ==. Treat them as opaque, and save their text
// form.
type Position struct{ ordinal int64 }

// PositionAt returns the position with the given ordinal. It is for code that saves positions in a numeric column.
// Domain code gets its positions from the store.
func PositionAt(ordinal int64) Position { return Position{ordinal} }

// Ordinal returns the store's internal number for p; see [PositionAt].
func (p Position) Ordinal() int64 { return p.ordinal }

// IsZero reports whether p is the zero Position, which is before every event.
func (p Position) IsZero() bool { return p.ordinal == 0 }

// Compare returns -1 if p is before q, 0 if they are equal, and +1 if p is after q.
func (p Position) Compare(q Position) int { return cmp.Compare(p.ordinal, q.ordinal) }

// Before reports whether p is before q.
func (p Position) Before(q Position) bool { return p.ordinal < q.ordinal }

// After reports whether p is after q.
func (p Position) After(q Position) bool { return p.ordinal > q.ordinal }

// String returns the text form of p, which [ParsePosition] accepts.
func (p Position) String() string { return strconv.FormatInt(p.ordinal, 10) }

// MarshalText returns the text form of p.
func (p Position) MarshalText() ([]byte, error) { return strconv.AppendInt(nil, p.ordinal, 10), nil }

// UnmarshalText parses the text form; see [ParsePosition].
func (p *Position) UnmarshalText(text []byte) error {
	parsed, err := ParsePosition(string(text))
	if err != nil {
		return err
	}
	*p = parsed
	return nil
}

// ParsePosition parses the result of [Position.String]. It returns an [*InvalidError] for any other text.
func ParsePosition(text string) (Position, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 || strconv.FormatInt(n, 10) != text {
		return Position{}, &InvalidError{
			Field: "position", Value: text, Reason: "is not a position",
			Remedy: "pass on the text of a position unchanged",
		}
	}
	return Position{n}, nil
}
