package upcast

import "iter"

// Pruner is a codec that can leave zero fields out of data, which is its encoding of v. It thereby finds what other
// releases of a type write for the same value.
type Pruner interface {
	// Stable returns data without any zero field, and with the others sorted by name.
	Stable(v any, data []byte) ([]byte, error)
	// WithoutNewFields returns a copy of v in which the fields with [OldCodeTag] are zero. It returns nil if the type has none.
	WithoutNewFields(v any) any
	// Earlier yields data as it would be without one or more of the fields that are zero, the likeliest choices first.
	Earlier(v any, data []byte) iter.Seq[[]byte]
}
