package projection

import (
	"iter"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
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
//	string                            text (zero bytes and invalid UTF-8 become U+FFFD; a key must not have them)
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
// `db:"state,text"` declares that the stored text is the order for [View.Find], and `db:"state,unsorted"` that no query
// sorts by the field. A field that is stored as text needs one of the two if its values sort differently, as an enum's do.
//
// After each event, the state is normalized to the value that the table would return; for example, times lose their
// nanoseconds. [StateOf] and [OnAll] keep all details. Only the changed elements of lists and maps are encoded for this, and
// large ones are searched for changes once per batch; docs/reference/types.md has the conditions. The whole row is encoded
// once per batch.
//
// App.Migrate rejects a new view whose types would lose data: a field that is unexported, tagged "-", shadowed, or next
// to an embedded type whose marshal methods the struct inherits. A type with its own marshal methods controls its
// stored form.
type View[K comparable, S any] struct {
	// Name identifies the view. It is also the name of the SQL view that shows the active version.
	Name string
	// Version is part of the table's name, as in "balances_v1". Raise it whenever the folds or the columns change. The
	// new version gets its own table, replays the log, and becomes active when it has caught up.
	//
	// App.Migrate compares a sample of the rows with a replay, and refuses a fold that has changed under the same Version.
	Version int
	// CompatibleWith is the previous Version if the columns that both have mean the same, and otherwise [NoVersion]. Only
	// then does the code of one version read the rows of the other, while its own are being built or are no longer kept up
	// to date. App.Migrate asks for it if one version has all the columns of the other.
	CompatibleWith int
	// Events is the catalog that contains the event types of the folds. [StateOf] and [OnAll] bring their own.
	Events *eventstore.Catalog
	// Folds lists the functions that apply events to rows. Events of other types are skipped.
	Folds []Fold[K, S]
	// Gone, if set, is called after each event and reports whether to delete the row. A later event starts from the
	// zero S, or with [StateOf] from the state of its aggregate.
	Gone func(S) bool
	// IgnoreDetails declares that the folds of [StateOf] or [OnAll] depend on nothing that a row loses, such as a time zone
	// or the scale of a decimal. The view then continues from its rows, instead of reading their streams again. If the
	// declaration is false, the rows are wrong. Setting it needs no new Version.
	IgnoreDetails bool
	// Inline makes the view run in the transaction of each append instead of in the background, so its rows are never older
	// than the log. An error or a panic in a fold fails the append. Appends that change the same row wait for each other.
	//
	// The database queues the events that are appended without the view, such as by a manual INSERT. The next append folds
	// them before its own, and so do the App's workers. If more than 256 events are queued or one of them fails, the append
	// still succeeds, and its events join the queue. Read with [AtLeast] to wait for them.
	Inline bool
	// Global makes all tenants share the rows, in a store with tenants. Reads then need no tenant. The folds receive
	// stored stream IDs, so [ByStream] gives "acme/42"; other equal keys of two tenants name the same row. Changing it
	// needs a new Version.
	Global bool
	// SharedIDs declares that streams of different categories with the same ID belong in one row, or never occur. Without
	// it, a view whose key is the stream's ID may read only one category. Setting it needs no new Version.
	SharedIDs bool
	// Indexes lists the columns of each index, for [View.Find] and SQL readers. The key is appended to each index. For
	// an order with mixed directions, mark the descending columns as in [Query.OrderBy]. App.Migrate adds missing indexes
	// without a new Version, and blocks writes to the view meanwhile. An index entry is limited to about 2,700 bytes.
	//
	// A name that ends with "[]", as in "tags[]", indexes the elements of a list for [Contains].
	Indexes [][]string
	// Search lists the columns in which [Query.Search] looks for words. Each is stored as text or is a []string, and may
	// belong to the key. Changing the list needs a new Version. The distinct words of a state are limited to 1,000,000
	// bytes, and those of a key to 40,000. An event that exceeds a limit fails, as if its fold had. So does one that leaves
	// long runs of unsorted combining marks in the text. Runs of up to 30 are always accepted.
	Search []string
	// Segments is the number of workers that share the view, across all processes. App.Migrate changes it without a
	// rebuild. Zero keeps the stored number, which starts at 1. A view whose rows receive events from several
	// partitions stays on one segment. Segments commit separately, so readers can see a part of an append.
	Segments int
	// FromLog makes the view read the log although its App consumes a topic. It then shows each append whole,
	// which it cannot while the partitions of a topic arrive separately. Changing it needs no new Version.
	FromLog bool
	// ManualSwitch keeps a new version inactive until an operator switches to it.
	ManualSwitch bool
	// Schema is the schema of the view's tables. Two stores in one database need separate schemas. Default
	// "readmodels".
	Schema string
	// StoreSchema is the schema of the event store. Default "daybook".
	StoreSchema string
}

// NoVersion is the value of [View.CompatibleWith] for a version whose rows mean something else than those of its predecessor.
const NoVersion = -1

// ConsumerRef implements [Named].
func (v View[K, S]) ConsumerRef() consumer.Ref { return refFor(v.StoreSchema, v.Name, v.Version) }

// IsInline implements [Definition].
func (v View[K, S]) IsInline() bool { return v.Inline }

// Catalog implements [Definition].
func (v View[K, S]) Catalog() *eventstore.Catalog { return v.untyped().catalog() }

func (v View[K, S]) define() (*definition, error) {
	return v.untyped().withSearch(v.Search).define()
}

// untyped returns the core that does the work of v. Every package that names a View compiles all of its methods again,
// so they only convert arguments and results.
func (v View[K, S]) untyped() *untypedView {
	u := &untypedView{
		name: v.Name, version: v.Version, events: v.Events, inline: v.Inline, global: v.Global, indexes: v.Indexes,
		sharedIDs: v.SharedIDs, segments: v.Segments, fromLog: v.FromLog, manual: v.ManualSwitch, schema: v.Schema, storeSchema: v.StoreSchema,
		ignoreDetails: v.IgnoreDetails, compatibleWith: v.CompatibleWith, nilRow: (*Row[K, S])(nil), folds: make([]*untypedFold, len(v.Folds)),
	}
	for i, f := range v.Folds {
		u.folds[i] = f.untyped
	}
	if gone := v.Gone; gone != nil {
		u.gone = func(state any) bool { return gone(*state.(*S)) }
	}
	return u
}

// Replay folds events in memory and returns the resulting rows, without using a table. Use it to compute the view at an
// earlier point, or for selected streams. It skips events that the view has no fold for. Memory use grows with the
// number of rows. Unless the view is Global, the events must belong to one tenant.
//
//	rows, err := Balances.Replay(store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}))
func (v View[K, S]) Replay(events iter.Seq2[eventstore.RecordedEvent, error]) (map[K]S, error) {
	var rows map[K]S
	err := v.untyped().withSearch(v.Search).replay(events, &rows)
	return rows, err
}
