package dispatch

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/keyed"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/validation"
	"github.com/daybook-go/daybook/internal/store/callertx"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// firstOperation returns the operation of a command that has failed validation with invalid, if [Queue.Enqueue] has accepted
// the same command under the same ID, or the same scope and key. It stores nothing.
func (q *Queue) firstOperation(ctx context.Context, c bus.Command, invalid error) (uuid.UUID, error) {
	held, err := q.holds(ctx, &c)
	switch {
	case err != nil && !errors.Is(err, pgx.ErrNoRows):
		return uuid.Nil, validation.AfterLookup(invalid, fmt.Errorf("commands: look up %q: %w", c.Type, pgsql.MarkOwn(err)))
	case !held:
		return uuid.Nil, invalid
	}
	keydetail.NoteWrite(ctx, nil)
	return c.ID, nil
}

// holds gives c its stored ID, and reports whether the operation with that ID has the same scope and request.
func (q *Queue) holds(ctx context.Context, c *bus.Command) (_ bool, err error) {
	if *c, err = wire.AssignIdentity(ctx, *c); err != nil {
		return false, err
	}
	if _, err := wire.Encode(*c); err != nil { // no such command was accepted, and its scope may be no valid text
		return false, nil
	}
	var db pgsql.DB = q.pool
	if callerTx := callertx.Writing(ctx); callerTx != nil {
		db = callerTx
	}
	tenant, secret, err := q.admit(ctx, db, c.Metadata.Tenant)
	if err == nil && tenant != "" {
		*c, err = wire.InTenant(ctx, *c)
	}
	if err != nil {
		return false, err
	}
	if err := q.awaitOperation(ctx, db, c, tenancy.Scope(tenant, c.Scope)); err != nil {
		return false, err
	}
	var sameScope bool
	var fingerprint []byte
	err = db.QueryRow(ctx, q.existingSQL, c.ID.String(), tenancy.Scope(tenant, c.Scope)).Scan(&sameScope, &fingerprint)
	if err != nil || !sameScope || len(fingerprint) == 0 {
		return false, err
	}
	return wire.RequestOf(secret, *c).Matches(fingerprint)
}

// awaitOperation waits for a transaction that has stored the operation of c. Only an insert waits for an uncommitted row,
// so it makes one and rolls it back.
func (q *Queue) awaitOperation(ctx context.Context, db pgsql.DB, c *bus.Command, scope string) error {
	begin, end := "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE", []string{"ROLLBACK"}
	if callertx.Writing(ctx) != nil {
		begin, end = "SAVEPOINT daybook_lookup", []string{"ROLLBACK TO SAVEPOINT daybook_lookup", "RELEASE SAVEPOINT daybook_lookup"}
	}
	b := &pgx.Batch{}
	b.Queue(begin)
	b.Queue(q.addSQL, c.ID.String(), scope, c.Type, []byte{}, wire.DeadlineOf(*c))
	for _, sql := range end {
		b.Queue(sql)
	}
	// After an error, the pool closes the connection, or the caller's write rolls back to its own savepoint.
	return keyed.MarkBusy(db.SendBatch(ctx, b).Close())
}

// Unfinished reports whether the transaction of ctx sees an operation with that ID whose command has yet to run. It exists
// for package daybook.
func (q *Queue) Unfinished(ctx context.Context, tx *callertx.Store, id uuid.UUID) (found bool, _ error) {
	var b pgx.Batch
	b.Queue(q.unfinishedSQL, id.String()).QueryRow(func(row pgx.Row) error { return row.Scan(&found) })
	err := tx.SendBatch(ctx, &b).Close()
	return found, pgsql.MarkOutage(err)
}
