package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/watch"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/feed"
)

// Watch yields the row for key, and yields it again whenever it has changed. It yields only committed states, and may
// skip intermediate ones. Each state is the caller's own copy. During a rebuild Watch chooses a version as [View.Get]
// does. [AtLeast] makes the first row wait for a write. If pool reaches several servers, Watch ignores a standby that is
// behind the server of the previous row.
//
// These errors describe the current situation. If the loop continues, the row follows when the situation has ended:
//
//   - [ErrNotFound]: the row does not exist yet, or was deleted.
//   - [*StoppedError], [*ParkedError], [*StaleError]: the preceding row is not being kept up to date. A view is stale
//     when it has made no progress on waiting events for 30 seconds. A parked key is reported for the rows whose first
//     key column is the partition key, or the ID or name of one of its streams. These errors are not reported with
//     [Lenient], or to a role that may not read the store's tables.
//   - [*RebuildingError]: no version is readable. A rebuild is hidden for 30 seconds from a watcher that has had no
//     result, and for one second from the others. A retired version is reported at once.
//   - [eventstore.ErrUnavailable]: reads have failed, or reached only such a standby, for 30 seconds.
//   - Any other failure of a read, such as a [*NotInstalledError] or a missing privilege.
//
// The iteration ends after the error of ctx, an invalid key or view, or a failed wait for the token. It also ends after
// [eventstore.ErrBusy] if the view has 100,000 watchers or 10,000 watched keys on this pool, and after the error
// for a tenant that is missing, unknown, suspended or moved.
//
// All watchers of a view on one pool share one query, which runs every 100 ms, and less often under load. The query's
// context has none of the values of ctx. A slow loop delays no other watcher.
//
// A watched view commits without resting. If pool leads to a standby, that needs a running App or Store in this process,
// and a role that may read the store's tables.
func (v View[K, S]) Watch(ctx context.Context, pool *pgxpool.Pool, key K, opts ...ReadOption) iter.Seq2[S, error] {
	states := v.untyped().watch(ctx, pool, &key, opts)
	return func(yield func(S, error) bool) {
		states(func(state any, err error) bool { return yield(*state.(*S), err) })
	}
}

// watch implements [View.Watch]. key is a *K. It yields a *S, also with an error.
//
//go:noinline
func (v *untypedView) watch(ctx context.Context, pool *pgxpool.Pool, key any, opts []ReadOption) iter.Seq2[any, error] {
	return func(yield func(any, error) bool) {
		yieldState := func(state any, err error) bool {
			if err != nil {
				state = reflect.New(v.stateType()).Interface()
			}
			return yield(state, err)
		}
		// Each loop normalizes its own copy of the key, because several may run at once.
		if err := v.follow(ctx, pool, roundtrip.Copy(valueAt(key)), opts, yieldState); err != nil {
			yieldState(nil, fmt.Errorf("projection: watch %q version %d: %w", v.name, v.version, err))
		}
	}
}

// feeds is process-wide, because a watcher knows only its view and its pool. A feed ends with its last watcher.
var feeds feed.Hub[watch.Key, watch.Row]

// feedID identifies the watchers that can share their reads.
type feedID struct {
	row     reflect.Type
	pool    *pgxpool.Pool
	ref     consumer.Ref
	table   string
	lenient bool
	tenants bool // each key has a tenant
}

// follow returns nil when yield returns false, and otherwise the error that ends the iteration.
func (v *untypedView) follow(ctx context.Context, pool *pgxpool.Pool, key reflect.Value, opts []ReadOption, yield func(any, error) bool) error {
	if pool == nil {
		return &eventstore.InvalidError{Field: "pool", Reason: "is nil", Remedy: "pass the pool of the view's database"}
	}
	t, err := v.table()
	if err != nil {
		return err
	}
	stored, err := watch.NewKey(t, key)
	if err != nil {
		return err
	}
	handlertx.NoteRead(ctx, v.name)
	var o readOptions
	for _, opt := range opts {
		opt(&o)
	}
	source := &watchSource{view: v, pool: pool, table: t, scope: t.Scope(ctx, v.ConsumerRef().Store), lenient: o.lenient, inline: v.inline}
	tenant := source.scope.Tenant
	stored = stored.In(tenant)

	// Read a token's row as Get does. Also try a key that may not fit the narrower column of an earlier release, because
	// that key would fail the shared read.
	hasToken := !o.token.IsZero() || readtoken.From(ctx) != nil
	var first watch.Row
	var seen feed.Snapshot
	if hasToken || slices.ContainsFunc(t.Keys, func(c mapping.Column) bool { return c.FormerSQL != "" }) {
		rows, snapshot, err := source.read(ctx, []watch.Key{stored}, []string{""}, wantedRow{v, key}, opts)
		if err != nil && (hasToken || pgsql.Is(err, "22")) { // class 22 is "data exception"
			return t.Keys.ExplainNarrowKey(err)
		}
		first, seen = rows[stored], snapshot
	}
	results, leave, err := feeds.Join(feedID{v.rowType(), pool, v.ConsumerRef(), t.Quoted, o.lenient, tenant != ""}, source, stored, seen)
	if err != nil {
		return err
	}
	defer leave()

	decode := func(row watch.Row) (any, error) {
		if !row.Exists() {
			return nil, fmt.Errorf("%w: %v in %q version %d", ErrNotFound, key.Interface(), v.name, v.version)
		}
		state := reflect.New(v.stateType())
		if err := row.Decode(t, state.Elem()); err != nil {
			r := reader{ref: v.ConsumerRef(), fallback: row.Fallback}
			return nil, r.wrapError(r.explainDecodeError(err))
		}
		return state.Interface(), nil
	}
	return watch.Follow(ctx, tenant, first, results, decode, yield)
}

// watchSource implements [feed.Source] for a view.
type watchSource struct {
	view      Named
	pool      *pgxpool.Pool
	table     *mapping.Table
	scope     mapping.Scope
	lenient   bool
	inline    bool
	asker     *demand.Asker // nil until a read has succeeded
	version   int           // the version of the latest read
	perTenant bool          // as of the latest check for problems

	stall        *StaleError // as first seen, so that it is reported once; nil unless events are waiting
	stalledSince time.Time
	backlogs     watchedBacklogs
	// A query that the role may not run is skipped until these times.
	lagDenied, positionsDenied time.Time
}

func (s *watchSource) Changes(ctx context.Context, keys []watch.Key, known []string) (map[watch.Key]watch.Row, feed.Snapshot, error) {
	rows, snapshot, err := s.read(ctx, keys, known, wantedRow{}, []ReadOption{func(o *readOptions) { o.lenient = s.lenient }})
	if e, ok := errors.AsType[*RebuildingError](err); ok && e.Reason == reasonRetired {
		err = feed.Lasting{Err: err}
	}
	if err == nil {
		s.attend(ctx)
	}
	return rows, snapshot, err
}

func (s *watchSource) read(ctx context.Context, keys []watch.Key, known []string, row wantedRow, opts []ReadOption) (map[watch.Key]watch.Row, feed.Snapshot, error) {
	r := &reader{db: s.pool, ref: s.view.ConsumerRef(), own: s.table, scope: s.scope, row: row}
	var changed map[watch.Key]watch.Row
	var snapshot feed.Snapshot
	scan := func(rows pgx.Rows) (err error) {
		changed, snapshot, err = watch.ScanChanges(rows, r.own, keys, r.fallback)
		return err
	}
	counted := countRead(ctx, s.pool, r.ref)
	err := r.run(ctx, s.view, opts, func() (bool, error) {
		done, err := r.locate(ctx, r.betweenChecks(ctx, func(b *pgx.Batch) {
			sql, args := watch.ChangesQuery(r.own, r.scope, keys, known, "true")
			queueQueryByIndex(b, r.db, scan, sql, args...)
		}))
		if err == nil && !done {
			sql, args := watch.ChangesQuery(r.from, r.scope, keys, known, r.condition())
			err = queryByIndex(ctx, r.db, scan, sql, args...)
		}
		return false, err
	})
	counted.end(ctx, &err)
	if err != nil {
		return nil, snapshot, err
	}
	s.version = cmp.Or(r.fallback, r.ref.Version)
	return changed, snapshot, nil
}
