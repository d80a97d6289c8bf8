// Package wire maps Go types to the columns of a view, and converts their values to and from PostgreSQL.
package wire

import (
	"errors"
	"reflect"
	"strings"
	"unicode/utf8"
)

// Codec converts the values of one Go type to and from PostgreSQL. Numerics, documents and UUIDs are sent as text and
// cast in SQL, which is exact and needs no types registered with the driver.
type Codec struct {
	SQL       string // the column's type
	Transport string // the type in which values are sent and selected

	NewColumn func(n int) Column
	NewCell   func() Cell
	// Settle replaces a value with the one that the table would return, and fails for a value that the table would
	// reject. It is nil if storing changes no value.
	Settle func(v reflect.Value) error
	// Key is set if the type may be part of a key, because Go and PostgreSQL agree on which values are equal.
	Key bool
	// Text is set for a text column, which has a collation.
	Text bool
	// Nullable is set if the type has a value for NULL. Encoding and settling return ErrNull for that value.
	Nullable bool
	// FormerSQL is the column's type in tables of an earlier release, if it differs. Fingerprints keep it, and statements
	// work with both types.
	FormerSQL string
	// Lossy says why some values of the type would lose data. Install creates no table for such a type. An existing table
	// stays in use, and settling refuses the affected values; only fields tagged json:"-" are still cleared.
	Lossy error
	// sortsAsText is set by the option text of the db tag.
	sortsAsText bool
	// document replaces Settle for jsonb.
	document func() *docPlan
}

// ErrNull is returned for the null value of a nullable type.
var ErrNull = errors.New("the value is null, which a key cannot be: return a valid key")

// Column collects one column's values for unnest.
type Column interface {
	Add(v reflect.Value) error
	AddNull()
	Values() any
	// LiteralAt returns a row's input text, or false for NULL.
	LiteralAt(row int) (string, bool)
}

// Cell receives one column of one row.
type Cell interface {
	Target() any
	Store(v reflect.Value) error
	IsNull() bool
	// Literal returns the input text, or nil for NULL.
	Literal() *string
}

func newCodec[T any](name, sql string, encode func(reflect.Value) (T, error), decode func(T, reflect.Value) error) Codec {
	return Codec{
		Transport: name, SQL: sql,
		NewColumn: func(n int) Column { return &column[T]{encode: encode, all: make([]T, 0, n)} },
		NewCell:   func() Cell { return &scanned[T]{decode: decode} },
	}
}

type column[T any] struct {
	encode func(reflect.Value) (T, error)
	all    []T
	nulls  map[int]bool
}

func (c *column[T]) Add(v reflect.Value) error {
	t, err := c.encode(v)
	if errors.Is(err, ErrNull) {
		c.AddNull()
		return nil
	}
	if err == nil {
		c.all = append(c.all, t)
	}
	return err
}

func (c *column[T]) AddNull() {
	if c.nulls == nil {
		c.nulls = map[int]bool{}
	}
	c.nulls[len(c.all)] = true
	var zero T
	c.all = append(c.all, zero)
}

func (c *column[T]) Values() any {
	if c.nulls == nil {
		return c.all
	}
	pointers := make([]*T, len(c.all))
	for i := range c.all {
		if !c.nulls[i] {
			pointers[i] = &c.all[i]
		}
	}
	return pointers
}

type scanned[T any] struct {
	decode func(T, reflect.Value) error
	value  *T
}

func (s *scanned[T]) Target() any                 { return &s.value }
func (s *scanned[T]) IsNull() bool                { return s.value == nil }
func (s *scanned[T]) Store(v reflect.Value) error { return s.decode(*s.value, v) }

// CheckText fails for a string that PostgreSQL's text type cannot hold.
func CheckText(s string) error {
	switch {
	case strings.IndexByte(s, 0) >= 0:
		return errors.New("the text contains a zero byte, which PostgreSQL cannot store: remove it in the fold, or use []byte")
	case !utf8.ValidString(s):
		return errors.New("the text is not valid UTF-8: convert it in the fold, or use []byte")
	}
	return nil
}
