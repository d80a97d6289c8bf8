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
	"github.com/daybook-go/daybook/internal/worker/handlertx"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// ReadOption changes how a view is read.
type ReadOption func(*readOptions)

type readOptions struct {
	token   eventstore.Token
	within  time.Duration
	lenient bool
}

// AtLeast waits until the view has seen token before it reads; the errors of the wait are those of [Waiter.WaitFor].
// The reader must not hold a snapshot: within a REPEATABLE READ transaction the wait cannot see progress.
func AtLeast(token eventstore.Token) ReadOption { return func(o *readOptions) { o.token = token } }

// Within bounds the wait of [AtLeast]; the error is then a [*StaleError]. Without it only the context does.
func Within(d time.Duration) ReadOption { return func(o *readOptions) { o.within = d } }

// Lenient reads what there is when the wait of [AtLeast] was too long or is in vain because a sequence is set aside, in
// place of a [*StaleError] or a [*ParkedError]. The row may then be older than the token, and nothing says so: who has to
// know reads without Lenient first. It also reads a first version that has not caught up, in place of a [*RebuildingError].
func Lenient() ReadOption { return func(o *readOptions) { o.lenient = true } }

// Get returns the row of key, or [ErrNotFound].
//
// While this version is being built, Get reads the active version if that has the same key and all of this version's
// columns and jsonb fields. Otherwise the error is a [*RebuildingError]. A replaced version is read for as long as it is
// kept up to date.
func (v View[K, S]) Get(ctx context.Context, db Querier, key K, opts ...ReadOption) (S, error) {
	var state S
	r, err := v.reader(db)
	if err == nil {
		err = r.wait(ctx, v, opts)
	}
	if err != nil {
		return state, err
	}
	t := r.own
	at := reflect.ValueOf(&key).Elem()
	if err := t.Keys.Settle(at); err != nil {
		return state, err
	}
	args, _, err := t.Keys.Args(1, func(int) reflect.Value { return at })
	if err != nil {
		return state, err
	}
	for i := range args { // a column of one
		args[i] = reflect.ValueOf(args[i]).Index(0).Interface()
	}
	found := false
	cells, targets := t.Values.Cells()
	scan := func(rows pgx.Rows) error {
		found = false
		_, err := pgx.ForEachRow(rows, append(targets, new(int)), func() error { found = true; return nil })
		return err
	}
	done, err := r.locate(ctx, func(b *pgx.Batch) { queueProbe(b, db, scan, t.GetSQL, args...) })
	if err == nil && !done {
		err = probe(ctx, db, scan, r.from.GetSQL, args...)
	}
	if err == nil && found {
		err = r.undecodable(t.Values.Restore(cells, reflect.ValueOf(&state).Elem()))
	}
	if err != nil {
		return state, r.failed(err)
	}
	if !found {
		return state, fmt.Errorf("%w: %v in %q version %d", ErrNotFound, key, v.Name, v.Version)
	}
	return state, nil
}

// Row is one row of a view.
type Row[K comparable, S any] struct {
	Key   K
	State S
}

// All yields every row in the order of the keys; texts are ordered by their bytes. It is one query, so the rows are of
// one moment, and memory stays flat. An error is yielded once and ends the sequence. Versions are chosen as in [View.Get].
func (v View[K, S]) All(ctx context.Context, db Querier, opts ...ReadOption) iter.Seq2[Row[K, S], error] {
	return func(yield func(Row[K, S], error) bool) {
		r, err := v.reader(db)
		if err == nil {
			err = r.wait(ctx, v, opts)
		}
		more := true
		if err == nil {
			err = scanRows(ctx, r, r.own.KeyOrder(), nil, func(row Row[K, S], _ []wire.Cell) bool {
				more = yield(row, nil)
				return more
			})
		}
		if err != nil && more {
			yield(Row[K, S]{}, err)
		}
	}
}

// scanRows calls each for the rows that the SQL clauses select, until it returns false.
func scanRows[K comparable, S any](ctx context.Context, r *reader, clauses string, args []any, each func(Row[K, S], []wire.Cell) bool) error {
	if _, err := r.locate(ctx, nil); err != nil {
		return r.failed(err)
	}
	t := r.from
	cells, targets := t.Columns().Cells()
	err := query(ctx, r.db, func(rows pgx.Rows) error {
		for rows.Next() {
			if err := rows.Scan(targets...); err != nil {
				return err
			}
			var row Row[K, S]
			err := t.Keys.Restore(cells, reflect.ValueOf(&row.Key).Elem())
			if err == nil {
				err = t.Values.Restore(cells[len(t.Keys):], reflect.ValueOf(&row.State).Elem())
			}
			if err != nil || !each(row, cells) {
				return r.undecodable(err)
			}
		}
		return nil
	}, t.ScanSQL+clauses, args...)
	if err != nil {
		return r.failed(err)
	}
	return nil
}

func (v View[K, S]) reader(db Querier) (*reader, error) {
	t, err := v.table()
	if err != nil {
		return nil, fmt.Errorf("projection: define %q version %d: %w", v.Name, v.Version, err)
	}
	return &reader{db: db, ref: v.ConsumerRef(), own: t}, nil
}

// wait applies the options. The version that meets a token is the one to read, even if another becomes active meanwhile.
func (r *reader) wait(ctx context.Context, view Named, opts []ReadOption) error {
	handlertx.NoteRead(ctx, r.ref.Name)
	var o readOptions
	for _, opt := range opts {
		opt(&o)
	}
	if r.lenient = o.lenient; o.token.IsZero() {
		return nil
	}
	waiting := ctx
	if o.within > 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, o.within)
		defer cancel()
	}
	q := newQuestion(o.token)
	q.reading = true
	err := NewWaiter(r.db, WaiterConfig{}).observedWait(waiting, q, []Named{view})
	_, stale := errors.AsType[*StaleError](err)
	switch {
	case err == nil && q.served != nil:
		r.use(*q.served)
	case err == nil:
		r.from = r.own
	case !o.lenient || ctx.Err() != nil || !stale && !errors.Is(err, ErrParked):
		return err
	}
	return nil
}
