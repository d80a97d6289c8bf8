package window

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/projection/extension"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection"
)

// recountRows bounds the rows that one pass of a recount holds.
const recountRows = 100_000

// View is a projection with one row per key and window. It implements [projection.Definition]: pass it to App.Project.
// Create it with [New]. Its methods are safe for concurrent use.
//
// In a store with tenants, each tenant has its own rows and its own watermark, and every method acts on the tenant of its
// context.
//
// SQL readers use the views readmodels.<Name> and readmodels.<Name>_late.
type View[S any] struct {
	definition
	reader versionReader
	spec   *spec[S]
	rows   table[Row[S]]
	late   table[LateEvent]
	err    error
}

type definition = projection.Definition

// versionReader is implemented by the result of [projection.NewExtension].
type versionReader interface {
	Read(ctx context.Context, db projection.Querier, opts []projection.ReadOption, read func(db projection.Querier, schema, guard string, scope mapping.Scope) (bool, error)) error
}

// New defines a view. If cfg is invalid, installing, running and using the view return the error.
func New[S any](cfg Config[S]) *View[S] {
	v := &View[S]{}
	var configErr, rowsErr, lateErr error
	v.spec, configErr = compile(cfg)
	v.rows, rowsErr = newTable[Row[S]](cfg.Name)
	v.late, lateErr = newTable[LateEvent](cfg.Name + lateSuffix)
	x := extension.Spec{
		Name: cfg.Name, Version: cfg.Version, StoreSchema: cfg.StoreSchema, Events: cfg.Events, ManualSwitch: cfg.ManualSwitch,
		Tables: []string{cfg.Name, cfg.Name + lateSuffix}, Setup: v.setup, Subject: v.subject, Err: errors.Join(configErr, rowsErr, lateErr),
		LacksLateRule: cfg.Late == 0, MayEmit: cfg.OnFire != nil, Effects: int(cfg.Effects),
		Bind: func(schema string, active bool, history int64, background *pgxpool.Pool) consumer.Applier {
			bound := v.bind(schema, active)
			bound.history, bound.background = history, background
			bound.reads = &handlertx.Reads{Ref: registry.Ref(v.ConsumerRef()), Untraced: true}
			return bound
		},
	}
	x.CompatibleWith = cfg.CompatibleWith
	if cfg.OnFire == nil {
		x.Bulk = func(schema string) consumer.Bulk { return &bulk[S]{plan: plan[S]{applier: v.bind(schema, false)}} }
	}
	if x.Err == nil {
		x.Types, x.Shape = v.spec.types, slices.Concat([]string{v.spec.shape}, v.rows.shape(), []string{cfg.Late.stored()})
		v.spec.settler = func() func(*S) error {
			settle := v.rows.settler()
			return func(value *S) error { return settle(reflect.ValueOf(value).Elem()) }
		}
	}
	defined := projector.NewExtension(x)
	v.definition, v.reader = defined, defined
	if err := defined.Err(); err != nil {
		v.err = fmt.Errorf("window: define %s: %w", v.ConsumerRef(), err)
	}
	return v
}

// Range yields the windows of key that start at or after from and before to, in order. A zero time leaves that side
// unbounded. Both times are truncated to microseconds, as event times are. It is one query, which holds a connection
// until the loop ends. An error ends the sequence. Versions are chosen as in [View.Find].
func (v *View[S]) Range(ctx context.Context, db projection.Querier, key string, from, to time.Time, opts ...projection.ReadOption) iter.Seq2[Row[S], error] {
	if to.IsZero() {
		to = endOfTime
	}
	from = from.Truncate(time.Microsecond)
	to = to.Truncate(time.Microsecond)
	return func(yield func(Row[S], error) bool) {
		err := v.reader.Read(ctx, db, opts, func(db projection.Querier, schema, guard string, scope mapping.Scope) (found bool, _ error) {
			if err := v.rows.Keys[:1].NormalizeInput(reflect.ValueOf(&Row[S]{Key: key}).Elem()); err != nil {
				return false, err
			}
			t := v.rows.in(schema)
			rows, err := queryIn(ctx, db, scope, t, t.ScanSQL+guard+rangeClauses, key, from, to)
			if err != nil {
				return false, err
			}
			defer rows.Close()
			err = v.rows.scan(rows, func(row Row[S], _ []wire.Cell) bool {
				found = true
				return yield(row, nil)
			})
			return found, err
		})
		if err != nil {
			yield(Row[S]{}, err)
		}
	}
}

// Find returns one page of windows, by default ordered by key and start. The columns for q are key, window_start,
// window_end, window_status, window_firings and those of S. next is the cursor for q.After, or empty on the last page.
//
// While this version is being built, Find reads the active version if that has the same windows and columns. Otherwise
// the error is a [*projection.RebuildingError]. db needs the store's runtime grants.
func (v *View[S]) Find(ctx context.Context, db projection.Querier, q projection.Query, opts ...projection.ReadOption) (rows []Row[S], next string, err error) {
	return v.rows.find(ctx, v.reader, db, q, opts)
}

// Count is [projection.View.Count] for the windows that q selects in [View.Find].
func (v *View[S]) Count(ctx context.Context, db projection.Querier, q projection.Query, opts ...projection.ReadOption) (int64, error) {
	return v.rows.total(ctx, v.reader, db, opts, func(t *mapping.Table) (*mapping.Total, error) {
		return mapping.NewCount(t, mapping.Query(q))
	})
}

// Sum is [projection.View.Sum] for the windows that q selects in [View.Find]. Sliding windows overlap, so their sum
// includes an event several times.
func (v *View[S]) Sum(ctx context.Context, db projection.Querier, q projection.Query, column string, total any, opts ...projection.ReadOption) error {
	_, err := v.rows.total(ctx, v.reader, db, opts, func(t *mapping.Table) (*mapping.Total, error) {
		return mapping.NewSum(t, mapping.Query(q), column, total)
	})
	return err
}

// Late is [View.Find] for the events that missed a window, by default in log order. The columns for q are the fields of
// [LateEvent] in lower case.
func (v *View[S]) Late(ctx context.Context, db projection.Querier, q projection.Query, opts ...projection.ReadOption) (events []LateEvent, next string, err error) {
	return v.late.find(ctx, v.reader, db, q, opts)
}

// Flush appends an event that fires all open windows. Wait for the token to read the result. The watermark does not
// move, so a later event can reopen a window, which then fires again as [Corrected].
func (v *View[S]) Flush(ctx context.Context, store eventstore.Appender) (eventstore.Token, error) {
	return v.appendControl(ctx, store, true, time.Time{})
}

// Advance appends an event that raises the watermark to MaxDelay before to, so that the windows of a quiet stream fire.
// A time in the future counts as the time of the append.
func (v *View[S]) Advance(ctx context.Context, store eventstore.Appender, to time.Time) (eventstore.Token, error) {
	if to.Unix() < 0 || to.Year() >= 9999 {
		return eventstore.Token{}, &eventstore.InvalidError{Field: "to", Value: to.String(), Reason: "is out of range", Remedy: "pass a time in the years 1970 to 9998"}
	}
	return v.appendControl(ctx, store, false, to)
}

func (v *View[S]) appendControl(ctx context.Context, store eventstore.Appender, flush bool, to time.Time) (eventstore.Token, error) {
	if v.err != nil {
		return eventstore.Token{}, v.err
	}
	own, err := ability.Own(store)
	if err != nil {
		return eventstore.Token{}, fmt.Errorf("window: append a control event for %q: %w", v.spec.Name, err)
	}
	var result eventstore.AppendResult
	write := controlWrite(v.spec.Name, flush, to)
	tenant, err := ability.Of(own).Tenant(ctx)
	if write.Stream = write.Stream.InTenant(tenant); err == nil {
		result, err = store.Append(ctx, write)
	}
	if err != nil {
		return eventstore.Token{}, fmt.Errorf("window: append a control event for %q: %w", v.spec.Name, err)
	}
	return result.Token, nil
}

// Recount computes all windows from the log, including late events but not invalid ones. It yields them as [Final]
// rows, ordered by key and start. It writes nothing and does not call OnFire. Above 100,000 rows it reads the log
// several times to bound its memory. An error ends the sequence.
func (v *View[S]) Recount(ctx context.Context, log eventstore.AllReader) iter.Seq2[Row[S], error] {
	if v.err != nil {
		return func(yield func(Row[S], error) bool) { yield(Row[S]{}, v.err) }
	}
	return v.spec.recount(ctx, log, recountRows)
}

// Status shows whether a window has fired with its current value.
type Status string

// The states of a window.
const (
	Open      Status = "open"      // has not fired with this value
	Final     Status = "final"     // fired once, or holds only late events; another may still correct it
	Corrected Status = "corrected" // fired again, or changed by a late event
)

// Row is the result for one key in the window [Start, End). Times are in UTC. A corrected session replaces all
// earlier results for its key within its bounds.
type Row[S any] struct {
	Key     string
	Start   time.Time `db:"window_start"`
	End     time.Time `db:"window_end"`
	Status  Status    `db:"window_status"`
	Firings int       `db:"window_firings"`
	Value   S
}

// LateEvent identifies an event that is missing from at least one of its windows. It has an invalid key or time, or
// the window was frozen; see [Freeze].
type LateEvent struct {
	Position  int64     // see [eventstore.PositionAt]
	ID        uuid.UUID // of the part, if the event is split
	Stream    string
	Type      string
	Key       string    // empty if invalid
	At        time.Time // the event time; zero if invalid
	Watermark time.Time // zero if there was none yet
	Missed    int       // how many of its windows were frozen
	Reason    string    // "late", "invalid time" or "invalid key"
}

const (
	reasonLate = "late"
	reasonTime = "invalid time"
	reasonKey  = "invalid key"
)
