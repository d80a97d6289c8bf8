// Package mirror sends the rows of a view to another system, the target. It is the only writer of the table mirror_marks.
//
// Triggers on the view's active table mark each changed key, in the writer's transaction. A [Sender] takes the mirror's
// lease, reads the present rows of some marks, calls the user's function, and removes the marks that have not changed
// meanwhile. A copy reads the table itself, page by page, and marks only the rows that it cannot send.
//
// # Invariants
//
//   - A row that may differ in the target has a mark, or lies ahead of a copy.
//   - The target has every change of a row that was committed before the changed_at of that mark or copy.
//   - No row is sent before it is durable.
//   - A sender that holds a mark waits at most [briefWait] for another, so it neither delays nor fails the view's writers.
package mirror

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Ref identifies a mirror.
type Ref struct{ Store, Name string }

func (r Ref) sql(text string) string { return expand(text, r.Store) }

// expand also exempts a statement from the policies that confine a session to one tenant.
func expand(text, store string) string { return tenantsql.Own(pgsql.Expand(text, store)) }

// Table is the table of one version of a view.
type Table struct {
	Quoted    string
	PerTenant bool
	// Keys are the quoted columns of the primary key. Functions that change a mirror's table read them from the catalog.
	Keys []string
}

// keyOf lists the key's columns in the row with that alias.
func (t Table) keyOf(alias string) string { return alias + "." + strings.Join(t.Keys, ", "+alias+".") }

// storedKeyOf is the form in which a mark has that key. It needs [utcSQL].
func (t Table) storedKeyOf(alias string) string {
	return "(SELECT to_jsonb(own.*) FROM (SELECT " + t.keyOf(alias) + ") own)"
}

func (t Table) tenantOf(alias string) string {
	if t.PerTenant {
		return alias + ".tenant"
	}
	return "''"
}

// state says why a row waits. The states take turns, so rows that fail share no batch with the others.
type state string

const (
	changed  state = "changed"
	uncopied state = "uncopied" // a copy has passed the row without sending it
	failed   state = "failed"   // a call with only this row has failed
	rejected state = "rejected" // it has failed alone again, although another call succeeded in between
	copying  state = "mirror"   // the state of a mirror's own row, which stands for the rows ahead of its copy
)

const (
	// ownID is the ID of a mirror's own row.
	ownID = `'00000000-0000-0000-0000-000000000000'::uuid`
	// ownRowSQL is the condition for the own row of mirror $1.
	ownRowSQL = `id = ` + ownID + ` AND mirror = $1`
	// utcSQL keeps the text of a key, and so its ID, independent of the session.
	utcSQL = `set_config('timezone', 'UTC', true)`
	// unmirroredSQL selects the tenants whose rows this store must not send.
	unmirroredSQL = `(SELECT * FROM {schema}.unmirrored_tenants())`
)

// scanByIndex scans the row of a frequent query. A plan from the time when there were no marks would otherwise read a whole
// backlog. The setting would outlast the query in a caller's transaction, so only a pool gets it.
func scanByIndex(ctx context.Context, db pgsql.DB, sql string, args []any, into ...any) error {
	b := &pgx.Batch{}
	if _, isPool := db.(*pgxpool.Pool); isPool {
		b.Queue("SELECT " + pgsql.IndexScansSQL)
	}
	var scanErr error // an error of the batch would make pgx prepare its statements again
	b.Queue(sql, args...).QueryRow(func(row pgx.Row) error {
		if scanErr = row.Scan(into...); errors.Is(scanErr, pgx.ErrNoRows) {
			return nil
		}
		return scanErr
	})
	if err := db.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	return scanErr
}

// InUse reports whether the store has a mirror.
func InUse(ctx context.Context, db pgsql.DB, store string) (used bool, err error) {
	err = scanByIndex(ctx, db, expand("SELECT EXISTS (SELECT FROM {schema}.mirror_marks WHERE id = "+ownID+")", store), nil, &used)
	return used, err
}
