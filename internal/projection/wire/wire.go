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
	// Normalize replaces a value with the one that the table would return, and fails for a value that the table would
	// reject. It is nil if storing changes no value.
	Normalize func(v reflect.Value) error
	// Key is set if the type may be part of a key, because Go and PostgreSQL agree on which values are equal.
	Key bool
	// Text is set for a text column, which has a collation.
	Text bool
	// Nullable is set if one of the type's values is stored as NULL. Encoding or normalizing that value returns
	// ErrNull.
	Nullable bool
	// FormerSQL is the type that an earlier release gave to such columns, if it differs from SQL. Table fingerprints
	// still use it, so that existing tables stay valid. Statements work with both types.
	FormerSQL string
	// Lossy, if not nil, explains why storing some values of the type would lose data. Install refuses to create a
	// table for such a type. An existing table stays in use, but normalizing an affected value fails. The exception is
	// a field tagged json:"-", which is cleared without an error.
	Lossy error
	// sortsAsText and unsorted are set by the options text and unsorted of the db tag.
	sortsAsText, unsorted bool
	// document returns the plan for normalizing a jsonb value. It is nil for other columns, which use Normalize.
	document func() *docPlan
}

// ErrNull is returned for the null value of a nullable type.
var ErrNull error = &unstorable{errors.New("the value is null, which a key cannot be"), "return a valid key"}

// Column collects the values of one column for many rows, so that they can be sent as one array argument.
type Column interface {
	Add(v reflect.Value) error
	AddNull()
	Values() any
	// LiteralAt returns a row's value as text that PostgreSQL can parse, or false for NULL.
	LiteralAt(row int) (string, bool)
}

// Cell is the scan target for one column of one row.
type Cell interface {
	Target() any
	Store(v reflect.Value) error
	IsNull() bool
	// Literal returns the value as text that PostgreSQL can parse, or nil for NULL.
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

var (
	errZeroByte = &unstorable{errors.New("the text contains a zero byte, which PostgreSQL cannot store"), "remove it in the fold, or use []byte"}
	errNotUTF8  = &unstorable{errors.New("the text is not valid UTF-8"), "convert it in the fold, or use []byte"}
)

// CheckText fails for a string that PostgreSQL's text type cannot hold.
func CheckText(s string) error {
	switch {
	case strings.IndexByte(s, 0) >= 0:
		return errZeroByte
	case !utf8.ValidString(s):
		return errNotUTF8
	}
	return nil
}
