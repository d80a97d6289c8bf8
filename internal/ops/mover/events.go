package mover

//lint:file-ignore SA1019 ImportConfig.Origin is deprecated only for applications.

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// A page is what one transaction stores. It is small, because the target's consumers cannot read past it until it commits.
const (
	pageEvents = 1000
	pageBytes  = 4 << 20
)

// eventCursor is how far the events are copied. They are copied in log order, so the target always has the first ones.
type eventCursor struct {
	total      int64     // the events that the source had at the beginning
	stored     int64     // those that the target had then
	lastStored uuid.UUID // the last of those
	read       int64     // the events of the source up to after
	after      int64     // a position in the source
	targetEnd  int64     // a position in the target, up to which the events are tagged
}

func (s *Side) log() eventlog.Reader {
	return eventlog.Reader{DB: pgsql.Maintenance(s.Pool), Schema: s.Schema}
}

// countEvents sets c.events to the beginning. It fails if either store is missing an event.
func (c *copier) countEvents(ctx context.Context) (err error) {
	c.events = eventCursor{}
	if _, c.events.total, err = c.from.log().CountTenant(ctx, c.from.Tenant); err != nil {
		return err
	}
	var end int64
	if end, c.events.stored, err = c.to.log().CountTenant(ctx, c.to.Tenant); err != nil || end == 0 {
		return err
	}
	last, err := c.to.log().At(ctx, []int64{end})
	if len(last) > 0 {
		c.events.lastStored = last[0].ID
	}
	return err
}

// copyEvents copies and tags the events up to a position, at or below which every append has ended.
func (c *copier) copyEvents(ctx context.Context, end int64) error {
	var imports eventlog.Imports
	b := &pgx.Batch{}
	imports.Load(b, c.from.Schema, c.events.after, end)
	if err := c.from.Pool.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	origin := eventlog.Origin{Imports: &imports, Claim: &c.to.Claim}
	var page []eventstore.RecordedEvent
	var size int
	for e, err := range c.from.log().OfTenant(ctx, c.from.Tenant, c.events.after, end) {
		if err != nil {
			return err
		}
		page = append(page, e)
		size += len(e.Data)
		if len(page) == pageEvents || size >= pageBytes || c.events.read+int64(len(page)) == c.events.stored {
			if err := c.copyPage(ctx, origin, page); err != nil {
				return err
			}
			page = nil
			size = 0
		}
	}
	if err := c.copyPage(ctx, origin, page); err != nil {
		return err
	}
	c.events.after = max(c.events.after, end)
	switch {
	case c.events.read < c.events.stored:
		return outdated("it has events that the source has lost")
	case c.events.read < c.events.total:
		return fmt.Errorf("the source has %d events of the tenant, but only %d could be read: run `daybook check`", c.events.total, c.events.read)
	}
	var err error
	c.events.targetEnd, err = c.to.Tags.TagTenant(ctx, c.to.Tenant, c.events.targetEnd)
	return err
}

// copyPage stores the next events, or checks them if the target had them at the beginning. No page has both kinds.
func (c *copier) copyPage(ctx context.Context, origin eventlog.Origin, page []eventstore.RecordedEvent) error {
	if len(page) == 0 {
		return nil
	}
	isStored := c.events.read < c.events.stored
	c.events.read += int64(len(page))
	carried, err := c.carry(ctx, page)
	switch {
	case err != nil:
		return err
	case isStored && carried > 0:
		return outdated("an event that it had applied has become a dead letter")
	case isStored && c.events.read == c.events.stored && page[len(page)-1].ID != c.events.lastStored:
		return outdated("it has events that the source has lost")
	case !isStored:
		if err := c.importPage(ctx, origin, page); err != nil {
			return err
		}
	}
	return c.onPage(ctx)
}

func (c *copier) importPage(ctx context.Context, origin eventlog.Origin, page []eventstore.RecordedEvent) error {
	_, err := c.to.Store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, e := range page {
			if e.Flags |= eventstore.FlagMoved; c.adopts() {
				tenancy.Adopt(c.to.Tenant, &e)
			}
			if !yield(e, nil) {
				return
			}
		}
	}, pgstore.ImportConfig{Origin: origin})
	return err
}
