package mover

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// copier keeps a copy of a tenant up to date. A new copier continues the copy that an earlier one has left, and finds
// out if the source has changed what that has copied. A copier cannot be used after an error.
type copier struct {
	from, to *Side
	keys     keyring.Finder // of the target
	// onPage is called whenever events have been copied.
	onPage func(context.Context) error

	timelines [2]string // of both stores, at the beginning
	events    eventCursor
	settled   settledRows
	last      cut // of the last call of copyThrough
	discards  map[parking.Discard]bool
	// blocked has the source's blocked keys at that time, and blockedAt those of the consumers of the log.
	blocked   []progress.BlockedKey
	blockedAt map[keyOfReader]progress.BlockedKey
}

func (c *copier) adopts() bool { return c.from.Tenant == "" }

// cut is a moment in the source.
type cut struct {
	end int64 // the last position that had been drawn
	// xmin is the oldest transaction that may have been open before that, or 0.
	xmin uint32
}

func (s *Side) cut(ctx context.Context) (c cut, err error) {
	err = s.Pool.QueryRow(ctx, s.sql(`SELECT pg_snapshot_xmin(pg_current_snapshot())::xid, (`+eventlog.LastDrawnSQL+`)`)).Scan(&c.xmin, &c.end)
	return c, err
}

// begin copies the erasures before anything else, so that no forgotten subject gets a key.
func (c *copier) begin(ctx context.Context) (err error) {
	if c.timelines, err = c.readTimelines(ctx); err != nil {
		return err
	} else if err := c.countEvents(ctx); err != nil {
		return err
	} else if err := c.onPage(ctx); err != nil {
		return err
	}
	if c.events.stored > 0 { // checkCurrent finds later erasures
		return nil
	}
	return c.copyRows(ctx, erasuresSQL, deletedStreamsSQL)
}

// readTimelines returns values that change if a store may have lost commits.
func (c *copier) readTimelines(ctx context.Context) (timelines [2]string, _ error) {
	for i, s := range [...]*Side{c.from, c.to} {
		if err := s.Pool.QueryRow(ctx, s.sql(`SELECT `+eventlog.EpochSQL+` || '/' || {schema}.server_timeline()`)).Scan(&timelines[i]); err != nil {
			return timelines, err
		}
	}
	return timelines, nil
}

// checkCurrent returns an error if c cannot continue.
func (c *copier) checkCurrent(ctx context.Context) error {
	if timelines, err := c.readTimelines(ctx); err != nil {
		return err
	} else if timelines != c.timelines {
		return outdated("a shard was restored, or has failed over")
	}
	var erasures [2]int64
	for i, s := range [...]*Side{c.from, c.to} {
		if err := s.Pool.QueryRow(ctx, s.sql(`SELECT count(*) FROM {schema}.erasures e WHERE `+ownErasureSQL), s.Tenant).Scan(&erasures[i]); err != nil {
			return err
		}
	}
	if erasures[0] != erasures[1] {
		return outdated("data was erased after it had been copied")
	}
	return nil
}

// copyThrough copies the tenant's history up to a cut. The source's consumers must have passed that.
func (c *copier) copyThrough(ctx context.Context, to cut) error {
	if err := c.checkCurrent(ctx); err != nil {
		return err
	}
	// A dead letter that is discarded between these steps is held back until the next call.
	keysChanged, err := c.readBlocked(ctx)
	if err != nil {
		return err
	} else if err := c.copyDiscards(ctx); err != nil {
		return err
	}
	if keysChanged {
		if err := c.keepCarried(ctx); err != nil {
			return err
		}
	}
	if err := c.copyEvents(ctx, to.end); err != nil {
		return err
	} else if err := c.copyRows(ctx, changedStreamsSQL(c.last, to)); err != nil {
		return err
	}
	c.last = to
	if err := c.markCopies(ctx); err != nil {
		return err
	}
	return c.copySettled(ctx)
}

// changedStreamsSQL selects the streams that were closed or truncated since a cut. One with later events must wait for
// them, and has then changed since the cut to.
func changedStreamsSQL(since, to cut) string {
	changed := "true"
	if since.xmin != 0 {
		changed = fmt.Sprintf("age(x.xmin) <= age('%d'::xid)", since.xmin)
	}
	return fmt.Sprintf(`
SELECT 'streams', s.data FROM {schema}.tenant_ranges($1) r, LATERAL (
  SELECT x.stream_id, x.version, to_jsonb(x) AS data FROM {schema}.streams x
   WHERE x.stream_id >= r.lo AND x.stream_id < r.hi AND (x.closed OR x.truncated_before > 0) AND %s OFFSET 0) s
 WHERE NOT EXISTS (SELECT FROM %s e WHERE e.version = s.version AND e.position > %d OFFSET 0)`,
		changed, eventlog.OfStreamSQL("e.version, e.position", "s.stream_id"), to.end)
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
	if err != nil {
		return err
	}
	if c.adopts() {
		for i := range discards {
			discards[i].Stream = tenancy.Key(c.to.Tenant, discards[i].Stream)
		}
	}
	if err := c.checkDiscards(ctx, discards); err != nil {
		return err
	}
	added := slices.DeleteFunc(slices.Clone(discards), func(d parking.Discard) bool { return c.discards[d] })
	if len(added) == 0 {
		return nil
	}
	source, err := versions.List(ctx, pgsql.Maintenance(c.from.Pool), c.from.Schema)
	if err != nil {
		return err
	}
	c.discards = map[parking.Discard]bool{}
	for _, d := range discards {
		c.discards[d] = true
	}
	return c.to.transact(ctx, func(tx pgx.Tx) error {
		return versions.AddDiscards(ctx, tx, c.to.Schema, c.to.Tenant, added, source)
	})
}

// checkDiscards returns an error if the target leaves out an event that no version on the source does.
func (c *copier) checkDiscards(ctx context.Context, source []parking.Discard) error {
	copied, err := parking.TenantDiscards(ctx, pgsql.Maintenance(c.to.Pool), c.to.Schema, c.to.Tenant)
	if err != nil {
		return err
	}
	inAnyVersion := make(map[parking.Discard]bool, len(source))
	for _, d := range source {
		d.Version = 0
		inAnyVersion[d] = true
	}
	for _, d := range copied {
		if d.Version = 0; !inAnyVersion[d] {
			return outdated("a discard of " + d.Consumer + " was undone")
		}
	}
	return nil
}
