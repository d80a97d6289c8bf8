package projection

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/projection/internal/mapping"
)

// View defines a read model with one row per key, computed by pure folds. For each batch of events, the rows are
// loaded, folded in memory and written back in the same transaction as the checkpoint. Do not modify a View after
// first use. Its methods are safe for concurrent use.
//
// The rows do not depend on how the log is divided into batches. They do not depend on failures and retries either,
// provided that each row receives the events of only one partition key. A row that receives several partition keys
// sees their events in the order in which they were applied.
//
// Batches commit with synchronous_commit off. A server crash may lose the latest rows together with their checkpoint,
// and those events are then applied again. The log itself is never affected.
//
// In a store with tenants, each tenant has its own rows. The table's first key column is "tenant", and reads take its
// value from their context.
//
// # Columns
//
// The key K is a string, an integer, a bool, a time.Time, a uuid.UUID or another type with MarshalText and
// UnmarshalText, and is stored in the column "key". K can also be a struct of such fields, with one column per field.
// The state S is a struct with one column per field, or a single value in the column "value". A column is named by the
// field's db tag, or else by the field's name in snake case. Go types map to column types as follows:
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
//	a pointer                         as its element type, NULL for nil
//
// Tag options override the mapping, as in `db:"balance,numeric"` and `db:"lines,jsonb"`. The option in
// `db:"state,text"` declares that the stored text is the order for [View.Find].
//
// After each event, the state is normalized to the value that the table would return; for example, times lose their
// nanoseconds. Only the changed elements of lists and maps are encoded for this. The whole row is encoded once per
// batch.
//
// [Install] rejects a new view whose types would lose data: a field that is unexported, tagged "-", shadowed, or next
// to an embedded type whose marshal methods the struct inherits. A type with its own marshal methods controls its
// stored form.
type View[K comparable, S any] struct {
	// Name identifies the view. It is also the name of the SQL view that shows the active version.
	Name string
	// Version is part of the table's name, as in "balances_v1". Raise it whenever the folds or the columns change. The
	// new version gets its own table, replays the log, and becomes active when it has caught up.
	//
	// If a fold changes and Version does not, existing rows keep the results of the old fold. An App compares a sample
	// of the rows with a replay and reports any difference as a finding.
	Version int
	// Events is the catalog that contains the event types of the folds.
	Events *eventstore.Catalog
	// Folds lists the functions that apply events to rows. Events of other types are skipped.
	Folds []Fold[K, S]
	// Gone, if set, is called after each event and reports whether to delete the row. A later event starts from the
	// zero S.
	Gone func(S) bool
	// Inline makes the view run in the transaction of each append, through the [Inline] hook, instead of in a [Runner].
	Inline bool
	// Global makes all tenants share the rows, in a store with tenants. Reads then need no tenant. The folds receive
	// stored stream IDs, so [ByStream] gives "acme/42"; other equal keys of two tenants name the same row. Changing it
	// needs a new Version.
	Global bool
	// Indexes lists the columns of each index, for [View.Find] and SQL readers. The key is appended to each index. For
	// an order with mixed directions, mark the descending columns as in [Query.OrderBy]. [Install] adds missing indexes
	// without a new Version, and blocks writes to the view meanwhile. An index entry is limited to about 2,700 bytes.
	Indexes [][]string
	// Segments is the number of workers that share the view, across all processes. [Install] changes it without a
	// rebuild. Zero keeps the stored number, which starts at 1. A view whose rows receive events from several
	// partitions stays on one segment.
	Segments int
	// ManualSwitch keeps a new version inactive until an operator switches to it.
	ManualSwitch bool
	// Schema is the schema of the view's tables. Two stores in one database need separate schemas. Default
	// "readmodels".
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
	t, err := mapping.NewTable(cmp.Or(v.Schema, defaultSchema), v.Name, v.Version, reflect.TypeFor[K](), reflect.TypeFor[S]())
	if err == nil {
		t.Global = v.Global
	}
	return t, err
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

// compiled is a validated View with its table and decoder. It implements [consumer.Applier].
type compiled[K comparable, S any] struct {
	view  View[K, S]
	table *mapping.Table
	// withTenants is the same view in a store with tenants. It is nil if table is known to be the stored one.
	withTenants *compiled[K, S]
	decoder
	folds  map[reflect.Type][]Fold[K, S]
	merges *viewcheck.MergeWatch

	build      versions.Build // zero unless bound
	background *pgxpool.Pool
}

// bound returns a copy of c that writes to the table of b.
func (c *compiled[K, S]) bound(b versions.Build, background *pgxpool.Pool) *compiled[K, S] {
	other := *c.in(b.WithTenants())
	other.table, other.withTenants, other.build, other.background = other.table.At(c.table.Schema, b.Storage()), nil, b, background
	return &other
}

// in returns the view for a store with or without tenants.
func (c *compiled[K, S]) in(tenants bool) *compiled[K, S] {
	if tenants && c.withTenants != nil {
		return c.withTenants
	}
	return c
}

func (v View[K, S]) compile() (*compiled[K, S], error) {
	c := &compiled[K, S]{view: v, folds: map[reflect.Type][]Fold[K, S]{}, merges: &viewcheck.MergeWatch{View: v.Name}}
	errs := []error{checkName(v.Name, v.Version)}
	for i, f := range v.Folds {
		if f.visit == nil {
			errs = append(errs, fmt.Errorf("field Folds[%d]: is zero: make it with On or OnEach", i))
			continue
		}
		c.folds[f.event] = append(c.folds[f.event], f)
	}
	var err error
	c.decoder, err = newDecoder(v.Events, c.folds, "Folds")
	errs = append(errs, err)
	if c.table, err = v.table(); err == nil {
		_, err = c.table.Indexes(v.Indexes)
		c.storedIDs = v.Global
		c.withTenants = new(*c)
		c.withTenants.table = c.table.WithTenants()
	}
	return c, errors.Join(append(errs, err)...)
}

// replayChunk is the number of events that a replay buffers.
const replayChunk = 500

// Replay folds events in memory and returns the resulting rows, without using a table. Use it to compute the view at an
// earlier point, or for selected streams. It skips events that the view has no fold for. Memory use grows with the
// number of rows. Unless the view is Global, the events must belong to one tenant.
//
//	rows, err := Balances.Replay(store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}))
func (v View[K, S]) Replay(events iter.Seq2[eventstore.RecordedEvent, error]) (map[K]S, error) {
	c, err := v.compile()
	if err != nil {
		return nil, fmt.Errorf("projection: define %q version %d: %w", v.Name, v.Version, err)
	}
	rows, tenant := map[mapping.Key[K]]S{}, ""
	chunk := make([]eventstore.RecordedEvent, 0, replayChunk)
	for e, err := range events {
		if err != nil {
			return nil, fmt.Errorf("projection: replay %q version %d: %w", v.Name, v.Version, err)
		}
		if !upcast.Selects(c.names, e.Type, e.Metadata.Headers) {
			continue
		}
		if tenant = cmp.Or(tenant, tenancy.Of(&e.EventData)); tenant != tenancy.Of(&e.EventData) && !v.Global {
			return nil, fmt.Errorf("projection: replay %q version %d: the events belong to several tenants: read them with daybook.WithTenant", v.Name, v.Version)
		}
		if chunk = append(chunk, e); len(chunk) == replayChunk {
			if err := c.replay(chunk, rows, nil); err != nil {
				return nil, err
			}
			chunk = chunk[:0]
		}
	}
	err = c.replay(chunk, rows, nil)
	result := make(map[K]S, len(rows))
	for k, state := range rows {
		result[k.Key] = state
	}
	return result, err
}

// replay folds events into rows. If selected is not nil, only the keys that it accepts are folded.
func (c *compiled[K, S]) replay(events []eventstore.RecordedEvent, rows map[mapping.Key[K]]S, selected func(mapping.Key[K], *eventstore.RecordedEvent) bool) error {
	p, err := c.plan(events)
	if err == nil {
		for i, k := range p.keys {
			p.rows[i].state, p.rows[i].stored = rows[k]
		}
		if selected != nil {
			p.steps = slices.DeleteFunc(p.steps, func(s step[S]) bool { return !selected(p.keys[s.key], &events[s.event]) })
		}
		err = p.fold()
	}
	if err != nil {
		return fmt.Errorf("projection: replay %q version %d: %w", c.view.Name, c.view.Version, atEvent(events, err))
	}
	for i, k := range p.keys {
		if p.rows[i].gone {
			delete(rows, k)
		} else if p.rows[i].lastEvent > 0 {
			rows[k] = p.rows[i].state
		}
	}
	return nil
}
