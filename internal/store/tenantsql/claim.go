package tenantsql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ErrTakenOver means that a [Claim] with a higher number exists.
var ErrTakenOver = errors.New("a later call has taken over")

// ErrStateChanged means that an operator, or the end of a pause, has changed the state of a moving tenant.
var ErrStateChanged = errors.New("try again")

// Claim is the right of one call to move a tenant into or out of a store. The tenant "" is a store without tenants.
type Claim struct {
	Schema, Tenant string
	// Number orders the calls. If it is 0, Take chooses the next one.
	Number int64

	// PauseEnds, if set, is when the states draining and leaving end by themselves; see [Table.ReopenOverdue].
	PauseEnds time.Time

	// Take reads the other fields.
	State         tenancy.State
	ResumesAs     tenancy.State // the state before and after the move
	Copied        int64         // the number of the last call that completed a copy
	Actor, Reason string
	Secret        []byte
}

// NextNumberSQL follows the number in the row m. The clock keeps numbers rising after a restore.
const NextNumberSQL = `greatest(m.mover + 1, (extract(epoch FROM clock_timestamp()) * 1000)::bigint)`

// Take waits for the transactions of earlier calls, and makes their later ones fail.
func (c *Claim) Take(ctx context.Context, tx pgx.Tx) error {
	b := &pgx.Batch{}
	b.Queue(pgsql.Expand(`INSERT INTO {schema}.tenant_moves (tenant) VALUES ($1) ON CONFLICT DO NOTHING`, c.Schema), c.Tenant)
	b.Queue(pgsql.Expand(`
UPDATE {schema}.tenant_moves m SET mover = greatest(m.mover, coalesce(nullif($2::bigint, 0), `+NextNumberSQL+`)) WHERE m.tenant = $1`, c.Schema), c.Tenant, c.Number)
	b.Queue(pgsql.Expand(`
SELECT coalesce(nullif($2::bigint, 0), m.mover), CASE WHEN s.tenants THEN coalesce(t.state, '') ELSE m.store_state END,
       CASE WHEN t.state IN ('active', 'suspended') THEN t.state ELSE m.resumes_as END, m.copied,
       coalesce(t.actor, ''), coalesce(t.reason, ''), CASE WHEN s.tenants THEN t.secret ELSE s.secret END
  FROM {schema}.store s, {schema}.tenant_moves m LEFT JOIN {schema}.tenants t ON t.name = m.tenant WHERE m.tenant = $1`, c.Schema), c.Tenant, c.Number).
		QueryRow(func(row pgx.Row) error {
			return row.Scan(&c.Number, &c.State, &c.ResumesAs, &c.Copied, &c.Actor, &c.Reason, &c.Secret)
		})
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	return c.Hold(ctx, tx)
}

// Hold keeps later calls from taking over until tx ends, or returns [ErrTakenOver]. It makes the commit durable, and
// lets tx add the tenant to a shard.
func (c *Claim) Hold(ctx context.Context, tx pgx.Tx) error {
	tag, err := tx.Exec(ctx, pgsql.Expand(`
SELECT set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), true), set_config('daybook.placed', $1, true)
  FROM {schema}.tenant_moves m WHERE m.tenant = $1 AND m.mover = $2 FOR SHARE`, c.Schema), c.Tenant, c.Number)
	if err == nil && tag.RowsAffected() == 0 {
		return ErrTakenOver
	}
	return err
}

// Save changes the tenant from c.State to state, and stores the other fields. tx must hold c.
func (c *Claim) Save(ctx context.Context, tx pgx.Tx, state tenancy.State) error {
	var pause *float64
	if !c.PauseEnds.IsZero() && (state == tenancy.Draining || state == tenancy.Leaving) {
		pause = new(time.Until(c.PauseEnds).Seconds())
	}
	_, err := tx.Exec(ctx, pgsql.Expand(`
UPDATE {schema}.tenant_moves SET resumes_as = $2, copied = $3, pause_ends = clock_timestamp() + make_interval(secs => $4),
       erasures_resume = CASE WHEN NOT $5 THEN erasures_resume END WHERE tenant = $1`, c.Schema),
		c.Tenant, string(c.ResumesAs), c.Copied, pause, state == tenancy.Left)
	if err != nil {
		return err
	} else if c.Tenant == "" {
		_, err = tx.Exec(ctx, pgsql.Expand(`SELECT {schema}.set_store_state($1)`, c.Schema), string(state))
		return err
	}
	got, err := Table{tx, c.Schema}.Change(ctx, c.Tenant, Change{From: []tenancy.State{c.State}, To: state, Actor: c.Actor, Reason: c.Reason, Secret: c.Secret})
	if err == nil && got != state {
		return fmt.Errorf("the tenant has become %s meanwhile: %w", got, ErrStateChanged)
	}
	return err
}
