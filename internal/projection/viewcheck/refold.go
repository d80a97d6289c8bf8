package viewcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Part holds the recomputed rows of the keys whose hashes lie in a range. It lowers the end of that range when it
// exceeds its memory limit. It hides a view's Go types.
type Part interface {
	// End returns the first hash after the range.
	End() uint64
	Len() int
	// AddKeys adds the keys whose columns are in rows.
	AddKeys(rows pgx.Rows) error
	// AddKeysOf adds the keys that the events change.
	AddKeysOf(events []eventstore.RecordedEvent) error
	// Fold applies events to the keys that were added. If addKeys is set, it first adds their keys.
	Fold(events []eventstore.RecordedEvent, addKeys bool) error
	// Changed reports whether Fold has applied an event to one of the keys.
	Changed() bool
	// Take moves at most n keys, or about a page of bytes, to a new Part.
	Take(n int) Part
	// Keys returns the keys as one array per column, and the advisory locks that appends take for them.
	Keys() (columns []any, locks []int64, err error)
	// Write queues the statements that store the rows which differ, and delete those of the keys without a row.
	Write(b *pgx.Batch) error
}

const (
	// chunkKeys limits the rows that one transaction writes. For an inline view, each also needs an entry in PostgreSQL's
	// lock table.
	chunkKeys       = 5000
	inlineChunkKeys = 250
	// minChunkGap is the time that a view's workers get to regain their leases and commit between two transactions.
	minChunkGap = 200 * time.Millisecond
)

var errViewChanged = errors.New("the view's dead letters or locks kept changing while its rows were recomputed: try again, or pause the view first")

// refold replaces the rows of a scope with the result of the events that the view has applied. The view keeps running,
// and its checkpoints and dead letters stay as they are. If the rows do not fit into memory, refold reads the events once
// for each range of key hashes.
//
// It returns [errNewGeneration] if the rows of the build were replaced or erased since c.Build was read.
func (c *check) refold(ctx context.Context, s scope) error {
	for from, width, attempt := uint64(0), Hashes, 1; from < Hashes; {
		p := pass{check: c, scope: s, rows: c.NewPart(from, min(from+width, Hashes), c.Memory), witnesses: map[string]int64{}}
		switch err := p.run(ctx); {
		case err == nil:
			width = p.rows.End() - from
			from = p.rows.End()
			attempt = 1
		case errors.Is(err, errViewChanged) && attempt < maxAttempts:
			attempt++
		default:
			return err
		}
	}
	return nil
}

// pass recomputes the rows of one range of key hashes.
type pass struct {
	*check
	scope  scope
	rows   Part
	folded applied // rows has the events up to folded.settled
	// witnesses has the position of one folded event of each tenant. The removal of a tenant deletes its events and then
	// its rows, which a pass must not bring back.
	witnesses map[string]int64
}

// run folds the history without locks, and then writes the rows in chunks.
func (p *pass) run(ctx context.Context) error {
	if err := p.foldHistory(ctx); err != nil {
		return err
	}
	size := chunkKeys
	gap := minChunkGap
	if p.Build.IsInline() {
		size = inlineChunkKeys
		gap = 0
	}
	for p.rows.Len() > 0 {
		if err := p.foldRecent(ctx); err != nil {
			return err
		}
		began := time.Now()
		if err := p.write(ctx, p.rows.Take(size)); err != nil {
			return err
		}
		p.advance()
		// Each chunk stops the view's writers. The wait leaves them at least two thirds of the time.
		if p.rows.Len() > 0 && !backoff.Sleep(ctx, max(gap, 2*time.Since(began))) {
			return ctx.Err()
		}
	}
	return nil
}

// foldHistory finds the keys of the scope, and folds their settled events. A key that appears later has had neither a row
// nor an event, so the view's own writers compute its row from the start.
func (p *pass) foldHistory(ctx context.Context) (err error) {
	if p.folded, err = p.readSettled(ctx); err != nil {
		return err
	}
	db := pgsql.Maintenance(p.Pool.Work)
	eventsAddKeys := p.scope.width == OneTenant
	keys, _ := db.Query(ctx, p.scope.keysSQL, p.scope.args...)
	if err := p.rows.AddKeys(keys); err != nil && p.scope.repairs != nil {
		return p.Table.badKey(*p.scope.repairs, err)
	} else if err != nil {
		return err
	}
	if eventsAddKeys {
		if err := p.read(ctx, db, p.folded, p.folded.settled, p.folded.end, p.rows.AddKeysOf); err != nil {
			return err
		}
	}
	p.total.Store(p.folded.settled)
	return p.read(ctx, db, p.folded, 0, p.folded.settled, func(events []eventstore.RecordedEvent) error { return p.rows.Fold(events, eventsAddKeys) })
}

// foldRecent folds the events that have settled meanwhile, so that few are left for the time under locks.
func (p *pass) foldRecent(ctx context.Context) error {
	now, err := p.readSettled(ctx)
	if err != nil {
		return err
	}
	if !now.continues(p.folded) {
		return errViewChanged
	}
	after := p.folded.settled
	p.folded = now
	return p.read(ctx, pgsql.Maintenance(p.Pool.Work), now, after, now.settled, func(events []eventstore.RecordedEvent) error { return p.rows.Fold(events, false) })
}

// read passes the scope's applied events in (after, end] to fold.
func (p *pass) read(ctx context.Context, db pgsql.DB, a applied, after, end int64, fold func([]eventstore.RecordedEvent) error) error {
	return p.eachPage(ctx, db, p.scope.streams, a, after, end, func(page protocol.Page) error {
		for i := range page.Events {
			if tenant := tenancy.Of(&page.Events[i].EventData); tenant != "" && p.scope.streams != nil {
				p.witnesses[tenant] = page.Events[i].Position.Ordinal()
			}
		}
		if err := fold(page.Events); err != nil {
			return foldError{err}
		}
		if _, locked := db.(pgx.Tx); !locked { // a transaction can be repeated without end
			p.advance()
		}
		p.done.Store(max(p.done.Load(), min(page.Through.Ordinal(), p.total.Load())))
		return nil
	})
}

// readSettled reads which events the view has applied, in a snapshot of its own.
func (c *check) readSettled(ctx context.Context) (now applied, err error) {
	snapshot := pgsql.SnapshotTxOf(tablesOfReplay(c.Build.Store)...)
	read := func(tx pgx.Tx) (err error) {
		now, err = c.readApplied(ctx, tx)
		return err
	}
	if err := pgx.BeginTxFunc(ctx, c.Pool.Work, snapshot, read); err != nil {
		return now, err
	}
	if safe := now.settled; c.Build.IsInline() && safe > 0 {
		// Running appends may still commit or queue lower positions. They have ended when the source gets there.
		if _, err := c.readSource(ctx, safe-1); err != nil {
			return now, err
		}
		if err := pgx.BeginTxFunc(ctx, c.Pool.Work, snapshot, read); err != nil {
			return now, err
		}
		now.settled = min(now.settled, safe)
	}
	return now, nil
}

// write stops the view's writers, folds the remaining events into a chunk of rows, and stores it.
func (p *pass) write(ctx context.Context, chunk Part) error {
	finished := false
	return p.transact(ctx, func(tx pgx.Tx) error {
		stored, err := p.lock(ctx, tx, chunk)
		if err != nil {
			return err
		}
		now, err := p.readApplied(ctx, tx)
		if err != nil {
			return err
		}
		if finished || !now.continues(p.folded) {
			return errViewChanged
		}
		if err := p.requireWitnesses(ctx, tx); err != nil {
			return err
		}
		err = p.read(ctx, tx, now, p.folded.settled, now.end, func(events []eventstore.RecordedEvent) error {
			finished = finished || len(events) > 0 // a repeated transaction must not fold the same events again
			return chunk.Fold(events, false)
		})
		if err != nil {
			return err
		}
		if p.scope.repairs != nil && stored == 0 && !chunk.Changed() {
			return fmt.Errorf("key %q has neither a row nor applied events: write it as verify reports it", *p.scope.repairs)
		}
		if p.scope.tenant != "" && chunk.Changed() {
			if err := p.requireTenant(ctx, tx); err != nil {
				return err
			}
		}
		b := &pgx.Batch{}
		if err := chunk.Write(b); err != nil {
			return foldError{err}
		}
		return tx.SendBatch(ctx, b).Close()
	})
}

// lock takes locks in the order of the view's writers, and counts the stored rows. The fence rejects a batch that has
// loaded an old row.
func (p *pass) lock(ctx context.Context, tx pgx.Tx, chunk Part) (stored int, err error) {
	keys, locks, err := chunk.Keys()
	if err != nil {
		return 0, foldError{err}
	}
	b := &pgx.Batch{}
	b.Queue("SELECT " + pgsql.IndexScansSQL)
	if p.Build.IsInline() {
		b.Queue("SELECT pg_advisory_xact_lock(k) FROM unnest($1::bigint[]) AS k", slices.Sorted(slices.Values(locks)))
	}
	b.Queue(p.Table.lockSQL(), keys...).QueryRow(func(row pgx.Row) error { return row.Scan(&stored) })
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return 0, err
	}
	return stored, registry.Fence(ctx, tx, p.Build.Ref)
}

func (p *pass) requireWitnesses(ctx context.Context, tx pgx.Tx) error {
	if len(p.witnesses) == 0 {
		return nil
	}
	var found int
	sql := p.sql("SELECT count(*) FROM (" + eventlog.AtEachSQL("e.position", "$1::bigint[]") + ") e")
	err := tx.QueryRow(ctx, sql, slices.Collect(maps.Values(p.witnesses))).Scan(&found)
	if err == nil && found < len(p.witnesses) {
		return errViewChanged
	}
	return err
}

// requireTenant takes the place of the witnesses for a source that is not the log, whose events cannot be looked up.
func (p *pass) requireTenant(ctx context.Context, tx pgx.Tx) error {
	var state tenancy.State
	err := tx.QueryRow(ctx, p.sql("SELECT "+tenantsql.StateSQL("$1")), p.scope.tenant).Scan(&state)
	if err == nil && (state == tenancy.Left || state == tenancy.Deleting || state == tenancy.Deleted) {
		return state.Refusal(p.scope.tenant)
	}
	return err
}

// errNewGeneration means that rows which were computed earlier may hold erased values.
var errNewGeneration = errors.New("erasures or rebuilds kept replacing the view's rows while they were recomputed: try again")

// transact calls f under the projection's lock, unless the build has changed since c.Build was read.
func (c *check) transact(ctx context.Context, f func(pgx.Tx) error) error {
	return versions.Transact(ctx, c.Pool.Work, c.Build.Store, c.Build.Name, func(tx pgx.Tx, builds []versions.Build) error {
		if b, _ := versions.Find(builds, c.Build.Version); b.Generation != c.Build.Generation {
			return errNewGeneration
		}
		end, err := c.watchLocks(ctx, tx)
		if err != nil {
			return err
		}
		defer end()
		return f(tx)
	})
}

// inGeneration reads the build again and calls f. It repeats that if the build's generation changes meanwhile.
func (c *check) inGeneration(ctx context.Context, f func() error) error {
	for attempt := 1; ; attempt++ {
		builds, err := versions.List(ctx, c.Pool.Work, c.Build.Store, c.Build.Name)
		if err != nil {
			return err
		}
		b, _ := versions.Find(builds, c.Build.Version)
		if !b.CanRecompute() {
			return errors.New("the active version has changed meanwhile: try again")
		}
		c.Build = b
		if err := f(); !errors.Is(err, errNewGeneration) || attempt == maxAttempts {
			return err
		}
	}
}
