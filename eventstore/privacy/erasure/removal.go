package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// A removal deletes a tenant, or the data that it has left after a move. It waits for the consumers of the
// tenant's messages, and removes copies and then streams in batches. It continues as the deletion of a stream does, but
// deletes the tenant's rows from read models where that can replace a rebuild.

// removalPrefix begins the subject of every removal.
const removalPrefix = control.DeletionPrefix + control.TombstoneCategory + "-"

func (r Request) removesTenant() bool { return r.DeleteTenant || r.Moved }

// recordRemoval closes the tenant and stores the request. A deletion that is reapplied needs no suspension, and blocks
// the name of a tenant that the store lacks.
func (e *Erasures) recordRemoval(ctx context.Context, tx pgx.Tx, r Request, reapplied bool) (added bool, err error) {
	var allowed bool
	var before tenancy.State
	if err := tx.QueryRow(ctx, e.sql(`
SELECT has_function_privilege('{schema}.remove_tenant(text, text)'::text, 'EXECUTE'), `+tenantsql.LockedStateSQL("$1", "FOR UPDATE")),
		r.Tenant).Scan(&allowed, &before); err != nil || !allowed {
		return false, cmp.Or(err, errors.New("this database role may not remove a tenant: apply `daybook grants`"))
	}
	change := tenantsql.Change{From: []tenancy.State{tenancy.Suspended}, To: tenancy.Deleting, Actor: r.Actor, Reason: r.Reason}
	if r.Moved {
		change.From = nil
	} else if reapplied {
		if err := e.requireHeld(ctx, tx, r.Tenant, before); err != nil {
			return false, err
		}
		change.From = append(change.From, tenancy.Active, tenancy.Unknown)
	}
	switch state, err := (tenantsql.Table{DB: tx, Schema: e.schema}).Change(ctx, r.Tenant, change); {
	case pgsql.Is(err, tenantsql.RefusedCode):
		return false, fmt.Errorf("%w: %q is being copied to another shard, which the deletion would not reach: wait for the move, or run `%s`",
			eventstore.ErrTenantMoved, r.Tenant, safetext.Command("daybook tenant move %s --cancel", r.Tenant))
	case err != nil:
		return false, err
	case r.Moved && state == tenancy.Left, !r.Moved && state == tenancy.Deleting:
	case state == tenancy.Deleted, reapplied && r.Moved:
		return false, nil
	case r.Moved:
		return false, fmt.Errorf("tenant %q has not left this store: finish its move first", r.Tenant)
	case state == tenancy.Active:
		return false, fmt.Errorf("tenant %q is active, and a deletion cannot be undone: first run `%s`", r.Tenant, safetext.Command("daybook tenant suspend %s --reason WHY", r.Tenant))
	default:
		return false, state.Refusal(r.Tenant)
	}
	tag, err := tx.Exec(ctx, e.sql(`
INSERT INTO {schema}.erasures (subject, number, actor, reason, requested_at, phase)
VALUES ($1, {schema}.log_end(0), $2, $3, coalesce($4, clock_timestamp()), 'tenant') ON CONFLICT DO NOTHING`),
		r.key(), r.Actor, r.Reason, pgtype.Timestamptz{Time: r.RequestedAt, Valid: !r.RequestedAt.IsZero()})
	return tag.RowsAffected() > 0, err
}

// tenantConsumersSQL is awaitedConsumersSQL for a removal.
var tenantConsumersSQL = string(progress.TenantReaders(control.RemovedTenantSQL, "e.number"))

// removeBatch returns a step that removes one batch of a part, and sets more unless the part is done.
func (e *Erasures) removeBatch(part, nextPhase string, more *bool) func(context.Context, pgx.Tx, []string) error {
	return func(ctx context.Context, tx pgx.Tx, subjects []string) error {
		done, err := e.remove(ctx, tx, subjects[0], part) // only one, because its tombstone holds back readers until the commit
		if *more = err == nil && (!done || len(subjects) > 1); err == nil && done {
			_, err = tx.Exec(ctx, e.sql("UPDATE {schema}.erasures SET phase = $2 WHERE subject = $1"), subjects[0], nextPhase)
		}
		return err
	}
}

func (e *Erasures) remove(ctx context.Context, tx pgx.Tx, subject, part string) (done bool, err error) {
	err = tx.QueryRow(ctx, e.sql("SELECT {schema}.remove_tenant($1, $2)"), strings.TrimPrefix(subject, control.DeletionPrefix), part).Scan(&done)
	return done, err
}

// sweep repeats parts of the removals among subjects, for the rows that running transactions and workers have written since.
func (e *Erasures) sweep(ctx context.Context, tx pgx.Tx, subjects []string, parts ...string) (err error) {
	for _, subject := range subjects {
		for _, part := range parts {
			for done := !strings.HasPrefix(subject, removalPrefix); !done && err == nil; {
				done, err = e.remove(ctx, tx, subject, part)
			}
		}
	}
	return err
}

// purgeViews deletes the rows of removed tenants from read models. It is no step, because it locks one projection at a
// time. If awaited is not empty, it handles only that removal.
func (e *Erasures) purgeViews(ctx context.Context, awaited string) error {
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql("SELECT subject FROM {schema}.erasures WHERE completed_at IS NULL AND phase = 'views' AND $1 IN ('', subject)"), awaited)
	subjects, failed := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, subject := range subjects {
		r := Request{Subject: subject}
		r.splitSubject(true)
		err := versions.PurgeTenant(ctx, whilePurging{e, subject}, pgsql.Maintenance(e.pool), e.schema, r.Tenant)
		if err == nil {
			_, err = pgsql.Maintenance(e.pool).Exec(ctx, e.sql("UPDATE {schema}.erasures SET phase = 'copies' WHERE subject = $1 AND phase = 'views'"), subject)
		}
		if !errors.Is(err, pgx.ErrNoRows) {
			failed = cmp.Or(failed, err)
		}
	}
	return failed
}

// whilePurging begins transactions only while a removal is in phaseViews, and keeps it there. Otherwise a slow process
// could delete the rows of a tenant that has returned.
type whilePurging struct {
	e       *Erasures
	subject string
}

func (w whilePurging) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	tx, err := w.e.pool.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	if err := tx.QueryRow(ctx, w.e.sql("SELECT FROM {schema}.erasures WHERE subject = $1 AND phase = 'views' FOR UPDATE"), w.subject).Scan(); err != nil {
		return nil, errors.Join(err, tx.Rollback(ctx))
	}
	return tx, nil
}
