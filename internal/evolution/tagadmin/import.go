package tagadmin

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tagsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Import stores the tags of the events that one transaction imports. It leaves the names that some of them lack to the
// backfill. Call Lock, Begin and End, in this order.
type Import struct {
	Schema string
	Events []*eventstore.RecordedEvent
	// RefuseTaken checks claims as an append does. Otherwise a value can get several holders, as in the backfill.
	RefuseTaken bool

	// End sets the names that have stopped being ready, and the unique keys that have new duplicates.
	Delayed, Duplicated []string

	known    *tagsql.Import // nil if no event has tags
	declared string
	guarded  bool // an event's type has an enforced name or a unique key
	delays   bool // an event lacks one of them
}

const (
	// guardedSQL is true for the rows of tagged_types that the events of the types $1 must have.
	guardedSQL = `type = ANY ($1) AND (enforced_after IS NOT NULL OR is_unique)`
	// lackingSQL is true for the rows that $2 does not list; see [tagsql.Import.Declared].
	lackingSQL = `strpos($2, E'\n' || name || ' ' || type || E'\n') = 0`
	delayedSQL = `SELECT ARRAY(SELECT DISTINCT name FROM {schema}.tagged_types WHERE ` + guardedSQL + ` AND ` + lackingSQL + ` ORDER BY 1)`
)

// DelayedBy returns the names that stop being ready if events of the stored types are imported without their tags.
func (a Admin) DelayedBy(ctx context.Context, types []string) (names []string, err error) {
	err = a.DB.QueryRow(ctx, a.sql(delayedSQL), types, "").Scan(&names)
	return names, err
}

// Lock locks the keys of the events and checks their claims. If it refuses an event, it returns it with the error. The
// transaction must have locked its streams, and should not hold back the safe head yet.
func (i *Import) Lock(ctx context.Context, tx pgx.Tx, tags *tagsql.Tags) (refused *eventstore.RecordedEvent, _ error) {
	if i.known = tags.PlanImport(i.Events); i.known == nil {
		return nil, nil
	}
	i.declared = i.known.Declared()
	// If Begin needs the store's lock, it is taken now. An upgrade would deadlock with an append that waits for a key.
	var delayed []string
	if err := tx.QueryRow(ctx, pgsql.Expand(delayedSQL, i.Schema), typesOf(i.Events), i.declared).Scan(&delayed); err != nil {
		return nil, err
	}
	if err := i.known.Lock(ctx, tx, len(delayed) > 0); err != nil || !i.RefuseTaken {
		return nil, err
	}
	return i.known.Check(ctx, tx)
}

// Begin queues a statement that lets the events pass the guard. The transaction must already hold a lock on the events
// table, so that the guard cannot change. The events of a tenant that is arriving leave the other tenants' tags ready;
// [Admin.TagTenant] must follow.
func (i *Import) Begin(b *pgx.Batch) {
	b.Queue(pgsql.Expand(`
SELECT t.declared IS NOT NULL, t.delays, CASE WHEN t.delays THEN pg_advisory_xact_lock($3) END, set_config('daybook.tagged', t.declared, true)
  FROM (SELECT count(*) FILTER (WHERE `+lackingSQL+`) > 0 AND `+tenantsql.StateSQL("$4")+` <> 'arriving' AS delays,
               string_agg(E'\n' || name || ' ' || type || E'\n', '') AS declared
          FROM {schema}.tagged_types WHERE `+guardedSQL+`) t`, i.Schema),
		typesOf(i.Events), i.declared, tagsql.StoreLock(i.Schema), movedTenant(i.Events)).
		QueryRow(func(row pgx.Row) error { return row.Scan(&i.guarded, &i.delays, nil, nil) })
}

// End stores the tags, once the events have their positions. It makes the names that they lack not ready and stops their
// claims, until the backfill has passed the last event.
func (i *Import) End(ctx context.Context, tx pgx.Tx) (err error) {
	if i.known != nil {
		i.Duplicated, err = i.known.Insert(ctx, tx, i.Schema, i.RefuseTaken)
	}
	if err != nil || !i.guarded {
		return err
	}
	b := &pgx.Batch{}
	if i.delays {
		b.Queue(pgsql.Expand(`
WITH moved AS (
  UPDATE {schema}.tagged_types SET tagged_through = CASE WHEN ready THEN $3::bigint - 1 ELSE tagged_through END,
         enforced_after = CASE WHEN enforced_after IS NOT NULL THEN $4::bigint END, history_end = $4, joining = false
   WHERE `+guardedSQL+` AND `+lackingSQL+` RETURNING name)
SELECT ARRAY(SELECT name FROM moved)`, i.Schema), typesOf(i.Events), i.declared, i.Events[0].Position.Ordinal(), i.Events[len(i.Events)-1].Position.Ordinal()).
			QueryRow(func(row pgx.Row) error { return row.Scan(&i.Delayed) })
	}
	b.Queue(`SELECT set_config('daybook.tagged', '', true)`)
	return tx.SendBatch(ctx, b).Close()
}

// movedTenant returns the tenant with which all events have moved, or "".
func movedTenant(events []*eventstore.RecordedEvent) (tenant string) {
	for i := range events {
		e := &events[i].EventData
		if !tenancy.Moved(e) || i > 0 && tenancy.Of(e) != tenant {
			return ""
		}
		tenant = tenancy.Of(e)
	}
	return tenant
}

func typesOf(events []*eventstore.RecordedEvent) []string {
	types := map[string]bool{}
	for i := range events {
		types[events[i].Type] = true
	}
	return slices.Collect(maps.Keys(types))
}
