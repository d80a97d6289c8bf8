// Package inner gives a public type a part that only Daybook's own packages can reach. Applications see neither the
// part nor its methods, and the compiler checks each use.
package inner

// Part is embedded by a public type, under an unexported alias.
type Part[T any] struct{ value T }

func (p *Part[T]) part() *T { return &p.value }

// Owner is a type that embeds a [Part].
type Owner[T any] interface{ part() *T }

// Of returns the part of owner.
func Of[T any](owner Owner[T]) *T { return owner.part() }
