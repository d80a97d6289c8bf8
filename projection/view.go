package projection

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/projection/internal/mapping"
)

// View is a read model with a row per key, made by pure folds: the rows of a batch are loaded, folded in memory and
// written back together with the place in the log.
//
// K is a string, an integer, a bool, a time.Time, a uuid.UUID or another type with MarshalText and UnmarshalText, kept
// in the column "key"; or a struct of such fields, a column each. S is a struct, a column per field, or one value in
// the column "value". Column names are the db tags, else the field names in snake case. Columns are:
//
//	string                            text (valid UTF-8 without zero bytes)
//	bool                              boolean
//	uint, uint64                      numeric(20)
//	other integers                    bigint
//	float32, float64                  double precision
//	time.Time                         timestamptz: UTC, microseconds
//	[]byte                            bytea
//	uuid.UUID                         uuid
//	a type named …Decimal             numeric, exact, by MarshalText and UnmarshalText
//	big.Int                           numeric
//	another type with MarshalText     text; also url.URL
//	uuid.NullUUID and the like        text or numeric, NULL for the null value
//	unexported fields, Value and Scan the type that Value returns, NULL for nil
//	other structs, slices, maps       jsonb
//	a pointer                         the same, NULL for nil
//
// The options `db:"balance,numeric"` and `db:"lines,jsonb"` choose by hand, and `db:"state,text"` lets
// [View.Find] sort by the stored text. After each event a fold's result becomes
// what the table would give back, so rows do not depend on how the log was cut into batches. A row is encoded
// once per batch; after an event only the changed elements of its lists and maps are.
//
// [Install] refuses a new view whose types would lose data: a field that is unexported, tagged "-", shadowed, or next to
// an embedded type whose marshal methods the struct inherits. A type that declares its own methods decides what it stores.
//
// A View is immutable, and its methods are safe for concurrent use.
type View[K comparable, S any] struct {
	// Name is the consumer's name, and the name of an SQL view on the active version.
	Name string
	// Version is part of the table's name, "balances_v1". Raise it whenever the folds or the columns change: the new
	// version gets a table of its own, replays the log, and becomes active when it has caught up.
	Version int
	// Events names the event types of the folds.
	Events *eventstore.Catalog
	Folds  []Fold[K, S]
	// Gone, if set, says after each event whether the row is to be deleted. A later event begins with the zero S.
	Gone func(S) bool
	// Inline: the view is applied by the append's own transaction, through [Inline], and not by a [Runner].
	Inline bool
	// Indexes lists the columns of each index, for [View.Find] and SQL readers. The key is appended to each. [Install]
	// adds missing ones without a new Version; writes to the view wait meanwhile. An entry holds about 2,700 bytes.
	Indexes [][]string
	// Segments is the number of workers that share the view, in any number of processes. [Install] changes it without a
	// rebuild; 0 keeps the stored number, at first 1. A view whose keys cross partitions stays on one segment.
	Segments int
	// ManualSwitch keeps a new version inactive until an operator switches to it.
	ManualSwitch bool
	// Schema holds the view's tables. Two stores of one database need one each. Default "readmodels".
	Schema string
	// StoreSchema is the schema of the event store. Default "daybook".
	StoreSchema string
}

// ConsumerRef implements [Named].
func (v View[K, S]) ConsumerRef() consumer.Ref { return refFor(v.StoreSchema, v.Name, v.Version) }

// IsInline implements [Definition].
func (v View[K, S]) IsInline() bool { return v.Inline }

// Catalog implements [Definition].
func (v View[K, S]) Catalog() *eventstore.Catalog { return v.Events }

func (v View[K, S]) table() (*mapping.Table, error) {
	if reflect.TypeFor[S]().Kind() == reflect.Pointer {
		return nil, fmt.Errorf("state %s: is a pointer: use the value type", reflect.TypeFor[S]())
	}
	return mapping.NewTable(cmp.Or(v.Schema, defaultSchema), v.Name, v.Version, reflect.TypeFor[K](), reflect.TypeFor[S]())
}

func (v View[K, S]) define() (*definition, error) {
	c, err := v.compile()
	if err != nil {
		return nil, err
	}
	return &definition{
		ref: v.ConsumerRef(), inline: v.Inline, types: c.names, handled: c.handled, fingerprint: c.table.Fingerprint, applier: c, table: c.table,
		segments: v.Segments, manual: v.ManualSwitch, indexes: v.Indexes, subject: c.subject, merges: c.merges,
		bind: func(b versions.Build, background *pgxpool.Pool) consumer.Applier { return c.bound(b, background) },
		bulk: func(b versions.Build, background *pgxpool.Pool) consumer.Bulk {
			return c.bound(b, background).newBulk()
		},
	}, nil
}

// compiled is a checked View with everything that its batches need.
type compiled[K comparable, S any] struct {
	view  View[K, S]
	table *mapping.Table
	decoder
	folds  map[reflect.Type][]Fold[K, S]
	merges *viewcheck.MergeWatch

	build      versions.Build // zero unless bound
	background *pgxpool.Pool
}

// bound returns a copy that writes the table of b.
func (c *compiled[K, S]) bound(b versions.Build, background *pgxpool.Pool) *compiled[K, S] {
	other := *c
	other.table, other.build, other.background = c.table.At(c.table.Schema, b.Storage()), b, background
	return &other
}

func (v View[K, S]) compile() (*compiled[K, S], error) {
	c := &compiled[K, S]{view: v, folds: map[reflect.Type][]Fold[K, S]{}, merges: &viewcheck.MergeWatch{View: v.Name}}
	faults := []error{checkName(v.Name, v.Version)}
	for i, f := range v.Folds {
		if f.visit == nil {
			faults = append(faults, fmt.Errorf("field Folds[%d]: is zero: make it with On or OnEach", i))
			continue
		}
		c.folds[f.event] = append(c.folds[f.event], f)
	}
	var err error
	c.decoder, err = newDecoder(v.Events, c.folds, "Folds")
	faults = append(faults, err)
	if c.table, err = v.table(); err == nil {
		_, _, err = c.table.IndexColumns(v.Indexes)
	}
	return c, errors.Join(append(faults, err)...)
}
