package mover

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// A tenant's waiting work moves as it is in one snapshot of the source. Nothing starts there while the tenant is leaving,
// and once the tenant is frozen, nothing changes its work. The target keeps the work in the table arriving_work, and
// stores it in the transaction that lets the tenant be served.

// inFlight finds the work that must end before [copier.copyWork]. Ask it in one statement with SagasBehind.
var inFlight = progress.Described(`SELECT {schema}.tenant_work_in_flight($1)`)

// refuseUnmetNeeds returns an error if the tenant's waiting work would not go on as before: the target lacks one of its
// sagas, or would start commands that an operator has paused.
func refuseUnmetNeeds(ctx context.Context, from, to *Side) error {
	var needs string
	if err := pgsql.Maintenance(from.Pool).QueryRow(ctx, from.sql(`SELECT {schema}.tenant_needs($1)::text`), from.Tenant).Scan(&needs); err != nil {
		return err
	}
	var unmet []string
	if err := to.Pool.QueryRow(ctx, to.sql(`SELECT ARRAY(SELECT {schema}.unmet_needs($1::text::jsonb) LIMIT 5)`), needs).Scan(&unmet); err != nil || len(unmet) == 0 {
		return err
	}
	return obstacle{errors.New(strings.Join(unmet, "; "))}
}

// copyWork copies the work that waits, and the last changes of the settled rows. It replaces the work that an earlier
// call has copied. The source must be leaving, and the target must have all events.
func (c *copier) copyWork(ctx context.Context) error {
	if err := c.from.freeze(ctx); err != nil {
		return err
	}
	return c.copyChanges(ctx, func(source pgx.Tx) error {
		// Only a process that has ignored the freeze can have added a message.
		unread, err := progress.Pending(ctx, source, c.from.Schema, c.from.Tenant, math.MaxInt64, progress.Described(`SELECT {schema}.tenant_unread_messages($1)`))
		if err != nil {
			return err
		} else if len(unread) > 0 {
			return fmt.Errorf("%s: try again", describe(unread))
		}
		var parts, positions int
		err = c.export(ctx, source, func(rows []row) error {
			part := parts
			parts++
			positions += len(rows)
			return c.importPart(ctx, &part, rows)
		}, `SELECT name, item FROM {schema}.export_tenant_work($1)`, c.from.Tenant)
		if err == nil && parts == 0 {
			err = c.importPart(ctx, new(0), nil)
		}
		if err != nil {
			return err
		}
		return c.to.makeRoom(ctx, positions)
	})
}

// freeze waits until the tenant has nothing in flight, and keeps its work from changing.
func (s *Side) freeze(ctx context.Context) error {
	return await(ctx, func() ([]progress.Work, error) {
		if err := s.SetFrozen(ctx, s.Pool, true); err != nil {
			return nil, err
		}
		pending, err := s.pending(ctx, math.MaxInt64, inFlight)
		if len(pending) > 0 { // it began just before the freeze, and must be able to end
			err = s.SetFrozen(ctx, s.Pool, false)
		}
		return pending, err
	})
}

// makeRoom adds the table partitions for n more positions, which the transaction that stores the work may draw.
func (s *Side) makeRoom(ctx context.Context, n int) error {
	const sql = `SELECT {schema}.ensure_ranges((2 + $1::bigint / s.range_size)::int) FROM {schema}.store s`
	_, err := pgsql.Maintenance(s.Pool).Exec(ctx, s.sql(sql), n)
	return err
}
