// Package tenantsql owns the table tenants, which decides whom a store serves, and the table tenant_moves.
package tenantsql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ErrDisabled means that the store has no tenants.
var ErrDisabled = errors.New("the store has no tenants: set Config.Tenants, and call App.Migrate on an empty store")

// Row is a tenant as one store knows it.
type Row struct {
	Name  string
	State tenancy.State
	// Since is the time of the last change of State. Actor and Reason describe that change.
	Since         time.Time
	Actor, Reason string
	Fence         Fence
}

// Table reads and changes the tenants of one store.
type Table struct {
	DB     pgsql.DB
	Schema string
}

func (t Table) sql(text string) string { return pgsql.Expand(text, t.Schema) }

// Mode reports whether the store has tenants, and whether the trigger that checks appends is in place.
func (t Table) Mode(ctx context.Context) (enabled, guarded bool, err error) {
	err = t.DB.QueryRow(ctx, t.sql(`
SELECT s.tenants, EXISTS (SELECT FROM pg_trigger g WHERE g.tgrelid = '{schema}.events'::regclass AND g.tgname = 'check_tenant' AND g.tgenabled <> 'D')
  FROM {schema}.store s WHERE s.singleton`)).Scan(&enabled, &guarded)
	return enabled, guarded, pgsql.MarkOwn(err)
}

// Enable gives an empty store tenants, and reports whether the store has them now. It needs the role that migrates.
func Enable(ctx context.Context, db pgsql.Conn, schema string) (enabled bool, err error) {
	err = pgsql.RetryContention(ctx, func() error {
		return pgsql.Transact(ctx, db, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, pgsql.ShortLockWaitSQL); err != nil {
				return err
			}
			return tx.QueryRow(ctx, pgsql.Expand(`SELECT {schema}.enable_tenants()`, schema)).Scan(&enabled)
		})
	})
	return enabled, err
}

// Change is a transition of a tenant's state.
type Change struct {
	// From lists the states in which the change applies. With [tenancy.Unknown], it can add the tenant.
	From          []tenancy.State
	To            tenancy.State
	Actor, Reason string
	// Secret, if set, replaces the tenant's secret. A new tenant otherwise gets a random one.
	Secret []byte
}

// Change applies c if the tenant is in one of the states c.From, and returns the state that it has afterwards. Other
// processes may serve the tenant until [Table.Settle] has returned.
func (t Table) Change(ctx context.Context, name string, c Change) (tenancy.State, error) {
	if err := tenancy.CheckName(name); err != nil {
		return tenancy.Unknown, err
	}
	if enabled, _, err := t.Mode(ctx); err != nil {
		return tenancy.Unknown, err
	} else if !enabled {
		return tenancy.Unknown, ErrDisabled
	}
	from := make([]string, len(c.From))
	for i, s := range c.From {
		from[i] = string(s)
	}
	sql := updateSQL
	if slices.Contains(c.From, tenancy.Unknown) {
		sql = upsertSQL
	}
	if tag, err := pgsql.Maintenance(t.DB).Exec(ctx, t.sql(sql), name, from, string(c.To), c.Actor, c.Reason, c.Secret); err != nil {
		return tenancy.Unknown, pgsql.MarkOwn(err)
	} else if tag.RowsAffected() > 0 {
		return c.To, nil
	}
	row, err := t.Get(ctx, name)
	return row.State, err
}

const (
	changeSQL = `SET state = $3, actor = $4, reason = $5, secret = coalesce($6, t.secret), since = clock_timestamp()
 WHERE t.name = $1 AND t.state = ANY ($2::text[])`
	updateSQL = `UPDATE {schema}.tenants t ` + changeSQL
	upsertSQL = `
INSERT INTO {schema}.tenants AS t (name, state, actor, reason, secret)
VALUES ($1, $3, $4, $5, coalesce($6, uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())))
    ON CONFLICT (name) DO UPDATE ` + changeSQL
)

// Get returns a tenant. Its state is [tenancy.Unknown] if the store has no row for it.
func (t Table) Get(ctx context.Context, name string) (Row, error) {
	rows, err := t.list(ctx, `t.name = $1`, name, 1)
	if err != nil || len(rows) == 0 {
		return Row{Name: name}, err
	}
	return rows[0], nil
}

// List returns up to limit tenants whose names follow after, sorted bytewise.
func (t Table) List(ctx context.Context, after string, limit int) ([]Row, error) {
	return t.list(ctx, `t.name > $1`, after, limit)
}

func (t Table) list(ctx context.Context, where, name string, limit int) ([]Row, error) {
	rows, _ := t.DB.Query(ctx, t.sql(`SELECT t.name, t.state, t.since, t.actor, t.reason, t.fence FROM {schema}.tenants t WHERE `+where+` ORDER BY t.name LIMIT $2::int`), name, limit)
	list, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Row])
	return list, pgsql.MarkOwn(err)
}

// Secret returns the key with which the tenant's requests are hashed. It moves with the tenant.
func (t Table) Secret(ctx context.Context, name string) (secret []byte, err error) {
	err = t.DB.QueryRow(ctx, t.sql(`SELECT t.secret FROM {schema}.tenants t WHERE t.name = $1`), name).Scan(&secret)
	return secret, pgsql.MarkOwn(err)
}

// Settle waits until every change that has committed is in effect: all caches have expired, and every transaction that
// had appended, enqueued or stored an outcome by then has ended. t.DB must not be a transaction.
func (t Table) Settle(ctx context.Context) error {
	var cacheTime int64
	if err := t.DB.QueryRow(ctx, "SELECT "+cacheTimeSQL).Scan(&cacheTime); err != nil {
		return pgsql.MarkOwn(err)
	}
	if !backoff.Sleep(ctx, time.Duration(cacheTime)) {
		return ctx.Err()
	}
	var open []string
	for {
		if err := t.DB.QueryRow(ctx, t.sql(eventlog.OpenAppendsSQL), open).Scan(&open); err != nil || len(open) == 0 {
			return pgsql.MarkOwn(err)
		}
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("the transaction of a command is still open; see `daybook status` or pg_stat_activity: %w", ctx.Err())
		}
	}
}

// RefusedCode is the SQLSTATE of the SQL function refuse_tenant.
const RefusedCode = "DB012"

// Explain converts an error of the SQL functions check_tenant and require_tenant to one of package eventstore. It
// returns other errors unchanged.
func Explain(err error) error {
	switch pgErr, ok := errors.AsType[*pgconn.PgError](err); {
	case !ok || pgErr.Code != RefusedCode:
		return err
	case pgErr.ConstraintName == "" && pgErr.Detail == string(tenancy.Left):
		return fmt.Errorf("%w: this store is read-only, because another store has adopted it: write there", eventstore.ErrTenantMoved)
	case pgErr.ConstraintName == "":
		return tenancy.ErrMissing
	default:
		return tenancy.State(pgErr.Detail).Refusal(pgErr.ConstraintName)
	}
}
