// Package extension lets package window use the runtime and the column mapping of package projection without adding to
// that package's exported API.
package extension

import (
	"context"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
)

// Package projection sets these functions when it is initialized. Their results have further methods whose signatures
// use its types, which this package cannot import.
var (
	// Define returns a projection.Definition.
	Define func(Spec) Definition
	// NewTable maps a struct type to columns. Its first keys fields are the primary key. A field named Value is mapped
	// like the state of a projection.View.
	NewTable func(name string, row reflect.Type, keys int) (Table, error)
)

// Spec describes a projection that has a schema per build and applies all events in log order, on one worker.
// A failing event therefore stops it instead of becoming a dead letter.
type Spec struct {
	// These fields are those of a projection.Projection. Setup must insert no rows.
	Name, StoreSchema string
	Version           int
	Events            *eventstore.Catalog
	ManualSwitch      bool
	Tables            []string
	Setup             func(context.Context, pgx.Tx) error

	// Err makes the definition invalid.
	Err error
	// Types lists the stored event types to read, sorted.
	Types []string
	// Shape lists the properties that cannot change within a version.
	Shape []string
	// Bind and Bulk apply events to the tables of one build. Bulk may be nil.
	Bind func(schema string, active bool) consumer.Applier
	Bulk func(schema string) consumer.Bulk
	// Subject leaves Ref, Types and Personal to projection.Inspect.
	Subject func() viewcheck.Subject
}

// Definition is the result of [Define].
type Definition interface {
	// Err returns the faults of the Spec.
	Err() error
}

// Table converts between structs and table rows.
type Table interface {
	// Shape lists the columns and the fields of jsonb columns.
	Shape() []string
	// In returns the SQL for the table in a schema.
	In(schema string) Statements
	// Args encodes a slice of structs for Statements.Upsert, or only their keys for Statements.Remove.
	Args(slice reflect.Value, keysOnly bool) ([]any, error)
	// Scan decodes each row into the struct dst and calls each, until that returns false.
	Scan(rows pgx.Rows, dst reflect.Value, each func() bool) error
	// Same reports whether two addressable values of the field Value are equal, or would be stored alike.
	Same(a, b reflect.Value) bool
	// Settler returns a function for one row that changes its Value to the one that the table would return.
	Settler() func(value reflect.Value) error
}

// Statements is the SQL for one table.
type Statements struct {
	// Name is qualified and quoted. Columns is the select list for [Table.Scan], with the table alias x.
	Name, Columns          string
	Create, Upsert, Remove string
}
