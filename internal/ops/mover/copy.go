package mover

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// copier copies a tenant whose data no longer changes. Every step can be repeated.
type copier struct {
	from, to *Side
	keys     keyring.Finder // of the target
}

func (c *copier) adopts() bool { return c.from.Tenant == "" }

// copy begins with the erasures, so that no forgotten subject gets a key.
func (c *copier) copy(ctx context.Context) error {
	if err := c.copyRows(ctx, erasuresSQL, deletedStreamsSQL); err != nil {
		return err
	}
	if err := c.copyDiscards(ctx); err != nil {
		return err
	}
	if err := c.copyEvents(ctx); err != nil {
		return err
	}
	if err := c.to.Tags.TagTenant(ctx, c.to.Tenant); err != nil {
		return err
	}
	if c.adopts() { // the IDs of operations and of sagas' commands depend on the tenant
		return c.copyRows(ctx, streamsSQL, outcomesSQL, pausedSchedulesSQL)
	}
	if err := c.markCopies(ctx); err != nil {
		return err
	}
	return c.copyRows(ctx, streamsSQL, outcomesSQL, operationsSQL, sagasSQL)
}

// markCopies makes the target's later erasures report the sagas whose instances may bring untagged personal values.
func (c *copier) markCopies(ctx context.Context) error {
	consumers, err := shapecheck.ConsumersWithCopies(ctx, c.from.Pool, c.from.Schema)
	if err != nil {
		return err
	}
	for _, consumer := range consumers {
		if err := shapecheck.MarkCopies(ctx, c.to.Pool, c.to.Schema, consumer); err != nil {
			return err
		}
	}
	return nil
}

// copyDiscards comes before the events, so that the target's projections leave out the same ones as the source's.
func (c *copier) copyDiscards(ctx context.Context) error {
	discards, err := parking.TenantDiscards(ctx, pgsql.Maintenance(c.from.Pool), c.from.Schema, c.from.Tenant)
	if err != nil || len(discards) == 0 {
		return err
	}
	if c.adopts() {
		for i := range discards {
			discards[i].Stream = tenancy.Key(c.to.Tenant, discards[i].Stream)
		}
	}
	source, err := versions.List(ctx, pgsql.Maintenance(c.from.Pool), c.from.Schema)
	if err != nil {
		return err
	}
	return c.to.transact(ctx, func(tx pgx.Tx) error {
		return versions.AddDiscards(ctx, tx, c.to.Schema, c.to.Tenant, discards, source)
	})
}

// history returns the position of the tenant's last event, and the number of its events. It fails if any is missing.
func (s *Side) history(ctx context.Context) (end, count int64, err error) {
	return s.log().CountTenant(ctx, s.Tenant)
}

func (s *Side) log() eventlog.Reader {
	return eventlog.Reader{DB: pgsql.Maintenance(s.Pool), Schema: s.Schema}
}

// copyEvents copies the events in log order, so those that the target already has are the first ones.
func (c *copier) copyEvents(ctx context.Context) error {
	end, want, err := c.from.history(ctx)
	if err != nil {
		return err
	}
	_, stored, err := c.to.history(ctx)
	if err != nil {
		return err
	}
	var imports eventlog.Imports
	b := &pgx.Batch{}
	imports.Load(b, c.from.Schema, 0, end)
	if err := c.from.Pool.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	moving := eventlog.WithSource(tenantsql.WithClaim(ctx, &c.to.Claim), &imports)
	var read int64
	result, err := c.to.Store.Import(moving, func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range c.from.log().OfTenant(ctx, c.from.Tenant, 0, end) {
			if e.Flags |= eventstore.FlagMoved; c.adopts() {
				tenancy.Adopt(c.to.Tenant, &e)
			}
			if read++; (err != nil || read > stored) && !yield(e, err) {
				return
			}
		}
	}, postgres.ImportConfig{})
	if err == nil && stored+result.Imported != want {
		return fmt.Errorf("the source has %d events of the tenant, but the target has %d: run `daybook check` on both", want, stored+result.Imported)
	}
	return err
}
