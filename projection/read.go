package projection

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Querier runs SQL queries. *pgxpool.Pool, *pgx.Conn and pgx.Tx implement it.
type Querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// ReadOption configures a read of a view.
type ReadOption func(*readOptions)

type readOptions struct {
	token   eventstore.Token
	within  time.Duration
	lenient bool
}

// AtLeast makes a read wait until the view has applied the write that returned token. The wait fails with the errors of
// [Waiter.WaitFor]. In a route of package commandhttp or viewhttp, every read waits for the request's token without it.
//
// On a standby the read waits for replay. The rows come from the server that has confirmed the token, even if the
// Querier reaches several. Do not read in a REPEATABLE READ transaction, whose snapshot hides the view's progress.
func AtLeast(token eventstore.Token) ReadOption { return func(o *readOptions) { o.token = token } }

// Within limits the wait of [AtLeast] to d, after which the read returns a [*StaleError]. By default only the context
// limits the wait.
func Within(d time.Duration) ReadOption { return func(o *readOptions) { o.within = d } }

// Lenient makes a read return the current rows instead of a [*StaleError] or [*ParkedError] from [AtLeast]. The rows
// may then be older than the token, without any indication; to find out, read without Lenient first. Lenient also reads
// a first version that has not caught up, instead of returning a [*RebuildingError].
func Lenient() ReadOption { return func(o *readOptions) { o.lenient = true } }

// Get returns the row for key. If there is none, the error matches [ErrNotFound]. A key that the table cannot hold
// gives an [*eventstore.InvalidError].
//
// In a store with tenants, every read of a view that is not Global sees only the rows of the tenant of ctx. It fails if
// that tenant is missing, unknown, suspended or moved, and then aborts db if that is a transaction.
//
// While this version is being built, Get reads the active version, provided that it has the same key and all of this
// version's columns and jsonb fields. Otherwise Get returns a [*RebuildingError]. A version that has been replaced
// stays readable as long as it is kept up to date.
func (v View[K, S]) Get(ctx context.Context, db Querier, key K, opts ...ReadOption) (_ S, err error) {
	var state S
	err = v.untyped().get(ctx, db, &key, &state, opts)
	return state, err
}

// get implements [View.Get]. key is a *K, which it normalizes, and state points to a zero S.
func (v *untypedView) get(ctx context.Context, db Querier, key, state any, opts []ReadOption) (err error) {
	counted := countRead(ctx, db, v.ConsumerRef())
	defer counted.end(ctx, &err)
	r, err := v.reader(ctx, db)
	if err != nil {
		return err
	}
	t := r.own
	at := valueAt(key)
	if err := t.Keys.NormalizeInput(at); err != nil {
		return r.wrapError(err)
	}
	r.row = wantedRow{v, at}
	args, _, err := t.Keys.Args(1, func(int) reflect.Value { return at })
	if err != nil {
		return err
	}
	for i := range args { // unwrap the one-element arrays
		args[i] = reflect.ValueOf(args[i]).Index(0).Interface()
	}
	found := false
	cells, targets := t.Values.Cells()
	scan := func(rows pgx.Rows) error {
		found = false
		_, err := pgx.ForEachRow(rows, append(targets, new(int)), func() error { found = true; return nil })
		return err
	}
	err = r.run(ctx, v, opts, func() (bool, error) {
		done, err := r.locate(ctx, r.betweenChecks(ctx, func(b *pgx.Batch) {
			sql, args := r.scope.Restrict(t.Quoted, t.GetSQL, args)
			queueQueryByIndex(b, r.db, scan, sql, args...)
		}))
		if err == nil && !done {
			sql, args := r.scope.Restrict(r.from.Quoted, r.from.GetSQL+" AND "+r.condition(), args)
			err = queryByIndex(ctx, r.db, scan, sql, args...)
		}
		return false, err
	})
	if err != nil {
		return t.Keys.ExplainNarrowKey(err)
	}
	if !found {
		return fmt.Errorf("%w: %v in %q version %d", ErrNotFound, at.Interface(), v.name, v.version)
	}
	if err := t.Values.Restore(cells, valueAt(state)); err != nil {
		return r.wrapError(r.explainDecodeError(err))
	}
	return nil
}

// Row is one row of a view.
type Row[K comparable, S any] struct {
	Key   K
	State S
}

// All iterates over all rows in key order; text keys sort by their bytes. It streams the result of one query, so the
// rows form a consistent snapshot and memory use is constant. An error is yielded once and ends the iteration. During a
// rebuild All chooses a version as [View.Get] does.
func (v View[K, S]) All(ctx context.Context, db Querier, opts ...ReadOption) iter.Seq2[Row[K, S], error] {
	rows := v.untyped().all(ctx, db, opts)
	return func(yield func(Row[K, S], error) bool) {
		rows(func(row any, err error) bool { return yield(*row.(*Row[K, S]), err) })
	}
}

// all implements [View.All]. It yields a *Row[K, S], also with an error.
//
//go:noinline
func (v *untypedView) all(ctx context.Context, db Querier, opts []ReadOption) iter.Seq2[any, error] {
	return func(yield func(any, error) bool) {
		counted := countRead(ctx, db, v.ConsumerRef())
		r, err := v.reader(ctx, db)
		more := true
		if err == nil {
			err = r.run(ctx, v, opts, func() (bool, error) {
				return v.scanRows(ctx, r, r.own.Scan(), func(row reflect.Value, _ []wire.Cell) bool {
					counted.end(ctx, new(error)) // from here on, the caller sets the pace
					more = yield(row.Addr().Interface(), nil)
					return more
				})
			})
		}
		counted.end(ctx, &err)
		if err != nil && more {
			yield(reflect.New(v.rowType()).Interface(), err)
		}
	}
}

// scanRows calls each with a new [Row] for every row that s selects, until each returns false. It reports whether there
// was a row.
func (v *untypedView) scanRows(ctx context.Context, r *reader, s *mapping.Search, each func(reflect.Value, []wire.Cell) bool) (found bool, err error) {
	t := r.own
	cells, targets := t.Columns().Cells()
	rowType := v.rowType()
	err = r.query(ctx, statement{s.SQL, s.Args, s.TextPlan}, func(rows pgx.Rows) error {
		for rows.Next() {
			found = true
			if err := rows.Scan(targets...); err != nil {
				return err
			}
			row := reflect.New(rowType).Elem()
			err := t.Keys.Restore(cells, row.Field(keyField))
			if err == nil {
				err = t.Values.Restore(cells[len(t.Keys):], row.Field(stateField))
			}
			if err != nil || !each(row, cells) {
				return r.explainDecodeError(err)
			}
		}
		return nil
	})
	return found, err
}

func (v *untypedView) reader(ctx context.Context, db Querier) (*reader, error) {
	t, err := readTables.tableOf(v)
	if err != nil {
		return nil, fmt.Errorf("projection: define %q version %d: %w", v.name, v.version, err)
	}
	return &reader{db: db, ref: v.ConsumerRef(), own: t, scope: t.Scope(ctx, v.ConsumerRef().Store)}, nil
}

// wait applies the options and waits for their token. It selects the version that reached the token for the read, even
// if another version becomes active meanwhile. It may replace r.db with a connection, which r.release returns.
func (r *reader) wait(ctx context.Context, view Named, opts []ReadOption) error {
	handlertx.NoteRead(ctx, r.ref.Name)
	var o readOptions
	for _, opt := range opts {
		opt(&o)
	}
	r.lenient = o.lenient
	if err := r.waitForRequest(ctx, view, o); err != nil || o.token.IsZero() {
		return err
	}
	err := r.waitForToken(ctx, view, o.token, o.within)
	if err != nil || !r.onlyForRow { // otherwise a further read of the view must still wait for the request's token
		noteOwnWait(ctx, o.token, view)
	}
	_, stale := errors.AsType[*StaleError](err)
	if o.lenient && ctx.Err() == nil && (stale || errors.Is(err, ErrParked)) {
		return nil
	}
	if err != nil && r.release != nil {
		r.release()
	}
	return err
}

// waitForToken waits for one token, for at most within if that is positive. The wait for a further token runs on the same
// connection.
func (r *reader) waitForToken(ctx context.Context, view Named, token eventstore.Token, within time.Duration) error {
	if within > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, within)
		defer cancel()
	}
	q := newTokenWait(token)
	q.reading, q.inTx = true, r.failures > 0
	q.row = r.row
	if err := NewWaiter(r.db, WaiterConfig{}).observedWait(ctx, q, []Named{view}); err != nil {
		return err
	}
	if q.pinned.db != nil && r.release == nil {
		r.db, r.server, r.release = q.pinned.db, q.pinned.server, q.pinned.release
	}
	r.onlyForRow = q.onlyForRow
	r.fallback = 0 // an earlier token may have chosen another version
	r.unchanged = ""
	if q.servingBuild != nil {
		r.use(*q.servingBuild)
	} else {
		r.from, r.active = r.own, true
	}
	return nil
}

// batcher is a Querier that can send several statements in one round trip, such as a pool, connection or transaction.
type batcher interface {
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// queryByIndex runs a query with sequential scans disabled. Otherwise a plan that was cached while a table was empty
// would keep scanning the table after it has grown. The setting applies to this query only and costs no extra round
// trip. If db cannot send batches, the query runs without the setting.
func queryByIndex(ctx context.Context, db Querier, read func(pgx.Rows) error, sql string, args ...any) error {
	send, ok := db.(batcher)
	if !ok {
		return query(ctx, db, read, sql, args...)
	}
	b := &pgx.Batch{}
	queueQueryByIndex(b, db, read, sql, args...)
	return send.SendBatch(ctx, b).Close()
}

func queueQueryByIndex(b *pgx.Batch, db Querier, read func(pgx.Rows) error, sql string, args ...any) {
	b.Queue(guardSQL)
	b.Queue(sql, args...).Query(read)
	if _, inTx := db.(pgx.Tx); inTx { // without a transaction, the setting ends with the batch
		b.Queue(unguardSQL)
	}
}

func query(ctx context.Context, db Querier, read func(pgx.Rows) error, sql string, args ...any) error {
	rows, err := db.Query(ctx, sql, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	if err := read(rows); err != nil {
		return err
	}
	return rows.Err()
}

// scanInto returns a callback that scans the only row of a query into targets. Without a row, they keep their values.
func scanInto(targets ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, targets, func() error { return nil })
		return err
	}
}

// guardSQL saves enable_seqscan and turns it off for the transaction. unguardSQL restores the saved value.
const (
	guardSQL   = `SELECT set_config('daybook.seqscan', current_setting('enable_seqscan'), true), ` + pgsql.NoSeqScanSQL
	unguardSQL = `SELECT set_config('enable_seqscan', coalesce(nullif(current_setting('daybook.seqscan', true), ''), 'on'), true)`
)
