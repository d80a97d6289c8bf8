package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// WaitFor blocks until the target has the write that returned token. It returns immediately for the zero token. pool must
// lead to the primary of the tenant's store. The mirror may run in another process.
//
// It first waits for the view, with the errors of [Waiter.WaitFor]. It then waits for the earlier changes of the tenant of
// ctx, and for a copy that has begun. A rejected row, or any row while calls fail, counts only if one of the token's streams
// may have changed it. If ctx ends first, the error is a [*StaleError].
func (m *Mirror) WaitFor(ctx context.Context, pool *pgxpool.Pool, token eventstore.Token) error {
	if err := m.validate(); err != nil || token.IsZero() {
		return err
	}
	w := &mirrorWait{Mirror: m, pool: pool, token: token}
	w.query = mirror.Query{Store: m.ref().Store, Mirror: m.name, Tenant: mapping.NewScope(ctx, m.ref().Store).Tenant}
	err := w.awaitView(ctx)
	if err == nil {
		err = w.awaitTarget(ctx)
	}
	if err == nil || ctx.Err() == nil || errors.As(err, new(*StaleError)) {
		return m.wrap(err)
	}
	want := eventstore.PositionAt(newTokenWait(token).want)
	return &staleMirrorError{
		cause: cmp.Or(w.lack.String(), fmt.Sprintf("the progress of mirror %q is unknown", m.name)),
		stale: &StaleError{Projection: m.view.name, Version: m.view.version, Want: want, Have: want, Err: ctx.Err()},
	}
}

// staleMirrorError gives a [StaleError] the text for a write that only the target lacks.
type staleMirrorError struct {
	cause string
	stale *StaleError
}

func (e *staleMirrorError) Error() string {
	return fmt.Sprintf("projection: the write is stored, but may not be in the target yet: %s: %v", e.cause, e.stale.Err)
}

func (e *staleMirrorError) Unwrap() error { return e.stale }

// mirrorWait is one call of [Mirror.WaitFor].
type mirrorWait struct {
	*Mirror
	pool  *pgxpool.Pool
	token eventstore.Token
	query mirror.Query
	lack  mirror.Lack // as of the last poll
}

// awaitView waits until the active version has the write, and notes that time. The program may read another version.
func (w *mirrorWait) awaitView(ctx context.Context) error {
	for awaited := Named(w.view); ; {
		if err := NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, w.token, awaited); err != nil {
			return err
		}
		ref := awaited.ConsumerRef()
		active, now, err := w.ref().ActiveVersion(ctx, w.pool)
		if err != nil || active == ref.Version {
			w.query.Before = now
			return explainAccess(err, ref.Store)
		}
		ref.Version = active
		awaited = named(ref)
	}
}

func (w *mirrorWait) awaitTarget(ctx context.Context) error {
	written := sync.OnceValue(func() []string { return w.findWritten(ctx) })
	poll := backoff.Exponential{Min: 2 * afterDemand, Max: maxPoll}
	for {
		lack, err := w.query.Lacking(ctx, w.pool)
		if err != nil || lack.Mirror == "" {
			return explainAccess(err, w.query.Store)
		}
		w.lack = lack
		if !poll.Active() {
			w.ref().Hurry(ctx, &demand.Asker{DB: w.pool, Schema: w.query.Store, Epoch: w.token.Epoch()})
		}
		if lack.Troubled {
			w.query.Own = written()
		}
		if !poll.Sleep(ctx) {
			return ctx.Err()
		}
	}
}

// findWritten returns the IDs of all rows that the writes of the token may have changed. It returns nil if they are unknown,
// as they are without the right to read or decrypt the events. Every row then counts.
func (w *mirrorWait) findWritten(ctx context.Context) []string {
	view, err := w.view.compile()
	if err != nil {
		return nil
	}
	builds, _ := versions.List(ctx, w.pool, w.query.Store, w.view.name)
	active, _ := versions.ActiveOf(builds)
	if active.Version != w.view.version {
		return nil
	}
	view = view.bound(active, nil)
	written := []string{}
	for events, err := range (eventlog.Reader{DB: w.pool, Schema: w.query.Store}).OfToken(ctx, w.token) {
		if err != nil {
			return nil
		}
		ids, err := view.mirrorIDs(ctx, w.pool, events)
		if err != nil {
			return nil
		}
		written = append(written, ids...)
	}
	return written
}

// mirrorIDs returns the IDs of the rows into which events are folded.
func (c *compiled) mirrorIDs(ctx context.Context, pool *pgxpool.Pool, events []eventstore.RecordedEvent) ([]string, error) {
	events = slices.DeleteFunc(events, func(e eventstore.RecordedEvent) bool { return !upcast.Selects(c.names, e.Type, e.Metadata.Headers) })
	p, err := c.plan(events)
	if err != nil || len(p.keys) == 0 {
		return nil, err
	}
	return mirror.IDs(ctx, pool, c.build.Store, c.table.KeysSQL(), p.args)
}
