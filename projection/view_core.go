package projection

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// untypedView is a [View] without its type parameters. It has not been validated. The methods that return
// iterators are marked noinline, or they would be compiled again for each View type.
//
// A state is passed as a *S in an any, and folds change it in place. Assigning a state therefore shares it. Use
// [valueAt] to copy one.
type untypedView struct {
	name                   string
	version, segments      int
	fromLog                bool
	events                 *eventstore.Catalog
	folds                  []*untypedFold       // nil for a zero Fold
	gone                   func(state any) bool // may be nil
	inline, global, manual bool
	sharedIDs              bool
	ignoreDetails          bool
	compatibleWith         int
	indexes                [][]string
	search                 []string // nil for a read without Query.Search
	schema, storeSchema    string
	nilRow                 any // a nil *Row[K, S]
}

// anyView is a [View] of any types, or its core.
type anyView interface{ untyped() *untypedView }

func (v *untypedView) untyped() *untypedView { return v }

func (v *untypedView) ConsumerRef() consumer.Ref { return refFor(v.storeSchema, v.name, v.version) }

// The indexes of the fields of a [Row].
const keyField, stateField = 0, 1

func (v *untypedView) rowType() reflect.Type   { return reflect.TypeOf(v.nilRow).Elem() }
func (v *untypedView) keyType() reflect.Type   { return v.rowType().Field(keyField).Type }
func (v *untypedView) stateType() reflect.Type { return v.rowType().Field(stateField).Type }

// valueAt returns the addressable value that pointer points to.
func valueAt(pointer any) reflect.Value { return reflect.ValueOf(pointer).Elem() }

func (v *untypedView) table() (*mapping.Table, error) {
	state := v.stateType()
	if state.Kind() == reflect.Pointer {
		return nil, v.explainState(fmt.Errorf("state %s: is a pointer: use the value type", state))
	}
	t, err := mapping.NewTable(cmp.Or(v.schema, defaultSchema), v.name, v.version, v.keyType(), state)
	err = v.explainState(err)
	if err == nil && v.followsAggregate() {
		err = t.KeepNanoseconds()
		t.KeepEmpty()
	}
	if err == nil {
		t.Global = v.global
		t.Declare(v.indexes)
		err = t.AddSearch(v.search)
	}
	return t, err
}

func (v *untypedView) define() (*definition, error) {
	c, err := v.compile()
	if err != nil {
		return nil, err
	}
	return &definition{
		ref: v.ConsumerRef(), inline: v.inline, types: c.names, handled: c.handled, fingerprint: c.table.Fingerprint, applier: c, table: c.table,
		segments: v.segments, fromLog: v.fromLog, manual: v.manual, indexes: v.indexes, subject: c.subject, logger: c.logger, merges: c.merges, panics: new(panicLog),
		compatibleWith: v.compatibleWith,
		bind:           func(b versions.Build, background *pgxpool.Pool) consumer.Applier { return c.bound(b, background) },
		bulk: func(b versions.Build, background *pgxpool.Pool) consumer.Bulk {
			return indexingBulk{c.bound(b, background).newBulk()}
		},
	}, nil
}

// compiled is a validated View with its table and decoder. It implements [consumer.Applier].
type compiled struct {
	view  *untypedView
	table *mapping.Table
	// withTenants is the same view in a store with tenants. It is nil if table is known to be the stored one.
	withTenants *compiled
	decoder
	folds  map[reflect.Type][]*untypedFold
	filter categoryFilter
	merges *viewcheck.MergeGuard
	// logger is shared by all copies. A runner sets it before the view runs.
	logger *atomic.Pointer[slog.Logger]
	// warnedOfSlowRow and loggedLoss are shared by all copies.
	warnedOfSlowRow, loggedLoss *atomic.Bool
	// metUnstorable is shared too. It is set once [viewPlan.checkStates] has failed.
	metUnstorable *atomic.Bool
	// exact is set if every fold comes from [StateOf] or [OnAll] of one category. keepsGone is set if its state then also
	// outlives a row that Gone deletes. skipsChecks is set by [compiled.unchecked].
	exact, keepsGone, skipsChecks bool
	sharing                       *roundtrip.Sharing // nil unless exact is set
	// keySlice and stateSlice are the types of a slice of [mapping.Key] values, and of a slice of S.
	keySlice, stateSlice reflect.Type

	build      versions.Build // zero unless bound
	background *pgxpool.Pool
}

// bound returns a copy of c that writes to the table of b.
func (c *compiled) bound(b versions.Build, background *pgxpool.Pool) *compiled {
	other := *c.in(b.WithTenants())
	other.table, other.withTenants, other.build, other.background = other.table.At(c.table.Schema, b.Storage()), nil, b, background
	return &other
}

// in returns the view for a store with or without tenants.
func (c *compiled) in(tenants bool) *compiled {
	if tenants && c.withTenants != nil {
		return c.withTenants
	}
	return c
}

func (v *untypedView) compile() (*compiled, error) {
	c := &compiled{
		view: v, folds: map[reflect.Type][]*untypedFold{},
		logger: new(atomic.Pointer[slog.Logger]), warnedOfSlowRow: new(atomic.Bool), loggedLoss: new(atomic.Bool), metUnstorable: new(atomic.Bool),
		keySlice: reflect.SliceOf(mapping.KeyType(v.keyType())), stateSlice: reflect.SliceOf(v.stateType()),
	}
	errs := []error{checkName(v.name, v.version)}
	for i, f := range v.folds {
		if f == nil {
			errs = append(errs, fmt.Errorf("field Folds[%d]: is zero: make it with Of, By, On or OnEach", i))
			continue
		}
		if f.err != nil {
			return nil, fmt.Errorf("field Folds[%d]: %w", i, f.err)
		}
		c.folds[f.event] = append(c.folds[f.event], f)
	}
	catalog, err := v.joinCatalogs()
	if err == nil {
		c.decoder, err = newDecoder(catalog, c.folds, "Folds")
	}
	errs = append(errs, err)
	if errors.Join(errs...) == nil {
		c.merges = c.newMergeGuard()
	}
	if errors.Join(errs...) == nil && v.followsAggregate() {
		c.filter = newCategoryFilter(v.folds, catalog)
		c.exact = len(c.filter.categories) == 1 && len(c.filter.anywhere) == 0
	}
	if c.exact {
		c.keepsGone = v.holdsState() && v.gone != nil
		c.sharing = roundtrip.NewSharing(v.stateType())
	}
	c.table, err = v.table()
	if err == nil && v.holdsState() {
		err = v.explainState(c.table.Lossy())
	}
	if err == nil {
		errs = append(errs, c.table.CheckOrders())
		_, err = c.table.Indexes(v.indexes)
		c.storedIDs = v.global
		c.withTenants = new(*c)
		c.withTenants.table = c.table.WithTenants()
	}
	return c, errors.Join(append(errs, err)...)
}

// A replay buffers at least replayChunk events. Each chunk takes time in proportion to the size of its rows, so a later one
// has a quarter as many events as all before it, up to maxReplayChunk and [pagesize.Bytes].
const (
	replayChunk    = 500
	maxReplayChunk = 16_000
)

// replay implements [View.Replay]. result is a *map[K]S.
func (v *untypedView) replay(events iter.Seq2[eventstore.RecordedEvent, error], result any) error {
	c, err := v.compile()
	if err != nil {
		return fmt.Errorf("projection: define %q version %d: %w", v.name, v.version, err)
	}
	rows, tenant := map[rowKey]any{}, ""
	chunk := make([]eventstore.RecordedEvent, 0, replayChunk)
	folded, bytes := 0, 0
	for e, err := range events {
		if err != nil {
			return fmt.Errorf("projection: replay %q version %d: %w", v.name, v.version, err)
		}
		if !upcast.Selects(c.names, e.Type, e.Metadata.Headers) || !c.filter.passes(&e) {
			continue
		}
		if tenant = cmp.Or(tenant, tenancy.Of(&e.EventData)); tenant != tenancy.Of(&e.EventData) && !v.global {
			return fmt.Errorf("projection: replay %q version %d: the events belong to several tenants: read them with daybook.WithTenant", v.name, v.version)
		}
		chunk = append(chunk, e)
		bytes += pagesize.Of(&e)
		if len(chunk) >= replayChunk && (len(chunk) >= min(folded/4, maxReplayChunk) || bytes >= pagesize.Bytes) {
			if err := c.replay(chunk, rows, nil); err != nil {
				return err
			}
			folded += len(chunk)
			chunk, bytes = chunk[:0], 0
		}
	}
	err = c.replay(chunk, rows, nil)
	c.settle(rows)
	byKey := valueAt(result)
	byKey.Set(reflect.MakeMapWithSize(byKey.Type(), len(rows)))
	for k, state := range rows {
		byKey.SetMapIndex(reflect.ValueOf(k.key), valueAt(state))
	}
	return err
}

// replay folds events into the states in rows. If selected is not nil, only the keys that it accepts are folded. The
// folds work on copies, so that a failure leaves rows as it was.
func (c *compiled) replay(events []eventstore.RecordedEvent, rows map[rowKey]any, selected func(rowKey, *eventstore.RecordedEvent) bool) error {
	p, err := c.plan(events)
	if err == nil {
		p.rows = c.newRows(len(p.keys))
		for i, k := range p.keys {
			if state, ok := rows[k]; ok {
				p.stateAt(i).Set(valueAt(state))
				p.rows[i].stored = true
			}
		}
		if selected != nil {
			p.steps = slices.DeleteFunc(p.steps, func(s step) bool { return !selected(p.keys[s.key], &events[s.index]) })
		}
		err = p.fold()
	}
	if err != nil {
		return fmt.Errorf("projection: replay %q version %d: %w", c.view.name, c.view.version, atEvent(events, err))
	}
	for i, k := range p.keys {
		switch r := &p.rows[i]; {
		case r.gone && !c.keepsGone:
			delete(rows, k)
		case r.lastEvent == 0: // not selected
		case r.stored:
			valueAt(rows[k]).Set(p.stateAt(i))
		default: // a pointer into the plan would keep all of its states in memory
			rows[k] = roundtrip.Copy(p.stateAt(i)).Addr().Interface()
		}
	}
	return nil
}
