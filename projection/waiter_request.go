package projection

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/projection/standby"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// WaitForRequest is [Waiter.WaitFor] for the Consistency-Token of the request that ctx belongs to, in a route of package
// commandhttp or viewhttp. Call it before SQL of your own that the route does not declare with [Waiter.For], and return
// its error. The reads of a [View] need no call.
//
// The request sets the timeout, and may accept stale rows. WaitForRequest returns nil at once if ctx has no token.
func (w *Waiter) WaitForRequest(ctx context.Context, projections ...Named) error {
	request := readtoken.From(ctx)
	if request == nil {
		return checkNotHidden(ctx)
	}
	for _, p := range projections {
		read := requestRead(request, w.db, p, func(ctx context.Context, token eventstore.Token) error {
			return w.WaitFor(ctx, token, p)
		})
		if _, err := request.Await(ctx, read); err != nil {
			return err
		}
	}
	return nil
}

// For returns a function that calls [Waiter.WaitForRequest]. Use it as SQLReads of a route in package commandhttp, to
// declare the projections that the route reads with its own SQL.
func (w *Waiter) For(projections ...Named) func(context.Context) error {
	return func(ctx context.Context) error { return w.WaitForRequest(ctx, projections...) }
}

// checkNotHidden fails a read whose context has no tokens because it hides its request.
func checkNotHidden(ctx context.Context) error {
	if _, err := origin.From(ctx); err != nil && readtoken.From(origin.Hidden(ctx)) != nil {
		return err
	}
	return nil
}

// waitForRequest waits for the tokens of the request of ctx, unless the read's own token covers them.
func (r *reader) waitForRequest(ctx context.Context, view Named, o readOptions) error {
	request := readtoken.From(ctx)
	if request == nil {
		return checkNotHidden(ctx)
	}
	if coversRequest(o.token, request) {
		return nil
	}
	// Several tokens must be confirmed by one server. A single one needs no pinned connection at first, because the read
	// checks its server, and starts again if it has reached another.
	pinned := len(request.Tokens()) > 1 || !o.token.IsZero() || r.failures > 0
	before := *r
	unpin := func() {
		if r.release != nil {
			r.release()
		}
		r.release = nil
		r.db = before.db
	}
	read := requestRead(request, r.db, view, func(ctx context.Context, token eventstore.Token) error {
		err := r.waitForToken(ctx, view, token, o.within)
		if !pinned || err != nil {
			unpin()
		}
		return err
	})
	read.Lenient = o.lenient
	read.HoldsConnection = read.HoldsConnection || pinned
	reached, err := request.Await(ctx, read)
	if !reached {
		unpin()
		*r = before
	}
	return err
}

// noteOwnWait tells the request of ctx if the program's token covers the request's tokens.
func noteOwnWait(ctx context.Context, token eventstore.Token, projections ...Named) {
	if request := readtoken.From(ctx); request != nil && coversRequest(token, request) {
		for _, p := range projections {
			request.NoteOwnWait(modelOf(p))
		}
	}
}

func coversRequest(token eventstore.Token, request readtoken.Request) bool {
	return !slices.ContainsFunc(request.Tokens(), func(sent eventstore.Token) bool { return !covers(token, sent) })
}

func modelOf(p Named) string {
	ref := p.ConsumerRef()
	return ref.Store + "." + ref.String()
}

// covers reports whether a projection that has reached token has also reached other.
func covers(token, other eventstore.Token) bool {
	for _, want := range other.Marks() {
		covered := slices.ContainsFunc(token.Marks(), func(m eventstore.Mark) bool {
			return m.Partition == want.Partition && m.Position.Ordinal() >= want.Position.Ordinal()
		})
		if !covered {
			return false
		}
	}
	return token.Epoch() == other.Epoch()
}

// requestRead describes a wait for p to a request. The program has not asked for that wait, so it must not fail a read
// of another store.
func requestRead(request readtoken.Request, db Querier, p Named, wait func(context.Context, eventstore.Token) error) readtoken.Read {
	ref := p.ConsumerRef()
	read := readtoken.Read{Model: modelOf(p)}
	switch db.(type) {
	case pgx.Tx, *pgx.Conn, *pgxpool.Conn:
		read.HoldsConnection = true
	}
	read.Wait = func(ctx context.Context, token eventstore.Token) error {
		ctx = readtoken.Without(ctx) // the hooks of the pool may read views
		if err := checkMayWait(ctx, db, ref.Store); err != nil {
			return err
		}
		err := wait(ctx, token)
		if pgsql.Is(err, pgsql.InsufficientPrivilege) {
			return readtoken.ErrDenied
		}
		history, ok := errors.AsType[*eventstore.HistoryError](err)
		if ok && history.Remedy == sentinel.RemedyOtherEpoch && request.IsOwn(token) {
			ctx, cancel := backoff.Outlast(ctx)
			defer cancel()
			// Unless it was restored just now, this is another store, in which the token's write has no effect.
			if restored, failure := standby.EpochEnded(ctx, db, ref.Store, token); !restored {
				return pgsql.MarkOutage(failure)
			}
		}
		return describeBehind(err, token)
	}
	return read
}

// checkMayWait checks the privileges of a Querier that may be in a transaction, which a denied wait would abort.
func checkMayWait(ctx context.Context, db Querier, store string) error {
	if _, pooled := db.(*pgxpool.Pool); pooled {
		return nil
	}
	ctx, cancel := backoff.Outlast(ctx)
	defer cancel()
	var allowed bool
	if err := query(ctx, db, scanInto(&allowed), mayWaitSQL, store); err != nil {
		return pgsql.MarkOutage(err)
	}
	if !allowed {
		return readtoken.ErrDenied
	}
	return nil
}

// mayWaitSQL reports whether the role may read the tables of waitProgressSQL in store $1.
const mayWaitSQL = `
SELECT CASE WHEN has_schema_privilege(to_regnamespace(quote_ident($1)), 'USAGE') THEN
         (SELECT bool_and(has_any_column_privilege(to_regclass(quote_ident($1) || '.' || t), 'SELECT') IS TRUE)
            FROM unnest('{store,consumers,segments,checkpoints,parked,projection_versions,projection_pending}'::text[]) t)
       ELSE false END`

// describeBehind wraps the error of a projection that has not reached token, and returns any other unchanged. It leaves out
// the reason of a stop and the blocked key, which may quote the data of other callers.
func describeBehind(err error, token eventstore.Token) error {
	if e, ok := errors.AsType[*StaleError](err); ok {
		return &readtoken.Behind{Reason: readtoken.Stale, Projection: e.Projection, Want: e.Want, Have: e.Have, Missing: e.Behind, Idle: e.Idle, Err: err}
	}
	if e, ok := errors.AsType[*StoppedError](err); ok {
		return &readtoken.Behind{Reason: readtoken.Stopped, Projection: e.Projection, State: e.State, Since: e.Since, Err: err}
	}
	e, ok := errors.AsType[*ParkedError](err)
	if !ok {
		return err
	}
	behind := &readtoken.Behind{
		Reason: readtoken.Blocked, Projection: e.Projection, Have: eventstore.PositionAt(e.Position.Ordinal() - 1), Missing: -1,
		Since: e.Since, RetryAfter: e.RetryAfter(time.Now()), Err: err,
	}
	for _, m := range token.Marks() {
		if m.Partition == e.Partition {
			behind.Want = m.Position
		}
	}
	return behind
}
