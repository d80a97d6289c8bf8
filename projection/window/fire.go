package window

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/worker/handlertx"
)

// A transaction that has enqueued a message holds back the safe head, so fireAhead ends the transaction at these
// limits.
const (
	duePage  = 1000 // also the rows read at once
	fireTime = time.Second
)

// fireAhead fires the windows that the items make due, except those of the items' own keys. The items cannot change
// these rows, so the rows can fire first, in separate transactions. The last statement stays queued in b.
func (p *plan[S]) fireAhead(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	from := time.UnixMicro(p.clock.Watermark)
	to, keys := p.spec.lookAhead(p.clock, p.items)
	if !to.After(from) {
		return nil
	}
	page, err := p.readDue(ctx, tx, b, Row[S]{End: from.Add(time.Microsecond)}, to, keys)
	if err != nil {
		return err
	}
	fired := 0
	for began := time.Now(); fired < len(page) && time.Since(began) < fireTime; fired++ {
		page[fired].markFired()
		if err := p.callOnFire(ctx, tx, page[fired]); err != nil {
			return err
		}
	}
	p.unfinished = fired < len(page) || fired == duePage
	return p.rows.write(b, p.rowSQL, page[:fired], nil)
}

// Unfinished implements [consumer.Partial].
func (p *plan[S]) Unfinished() bool { return p.unfinished }

// lookAhead returns the latest window end that items make due, and the keys whose rows they can change.
func (s *spec[S]) lookAhead(c clock, items []item[S]) (due time.Time, keys []string) {
	c.Segments, keys = slices.Clone(c.Segments), []string{}
	flushes := false
	for i := range items {
		it := &items[i]
		if it.fold != nil {
			keys = append(keys, it.key)
		}
		if it.fold != nil || it.advance {
			s.observe(&c, it)
		}
		flushes = flushes || it.flush
	}
	if flushes {
		return endOfTime, keys
	}
	return time.UnixMicro(c.Watermark), keys
}

// readDue sends b and returns the next page of open windows that end by to. except must not be nil.
func (a *applier[S]) readDue(ctx context.Context, tx pgx.Tx, b *pgx.Batch, after Row[S], to time.Time, except []string) (page []Row[S], err error) {
	b.Queue(a.due, after.End, after.Key, after.Start, to, duePage, except).Query(a.rows.into(&page))
	err = send(ctx, tx, b)
	return page, err
}

// callOnFireForDue sends b and calls OnFire for the open windows that end in (from, to].
func (a *applier[S]) callOnFireForDue(ctx context.Context, tx pgx.Tx, b *pgx.Batch, from, to time.Time) (err error) {
	var page []Row[S]
	for after := (Row[S]{End: from.Add(time.Microsecond)}); ; after = page[duePage-1] {
		if page, err = a.readDue(ctx, tx, b, after, to, []string{}); err != nil {
			return err
		}
		for _, row := range page {
			row.markFired()
			if err := a.callOnFire(ctx, tx, row); err != nil {
				return err
			}
		}
		if len(page) < duePage {
			return nil
		}
	}
}

// callOnFire calls OnFire with the context and transaction that a handler would get.
func (a *applier[S]) callOnFire(ctx context.Context, tx pgx.Tx, row Row[S]) (err error) {
	defer recoverAs("OnFire", &err)
	if err := ctx.Err(); err != nil {
		return err
	}
	session, ctx, guarded := handlertx.Open(ctx, tx, "")
	if err = a.spec.OnFire(ctx, guarded, row); err == nil {
		session.Flush()
	}
	if queued, ok := errors.AsType[*consumer.EventError](session.Err()); ok {
		err = queued.Err // the session does not know the event
	}
	if err != nil {
		return fmt.Errorf("window: OnFire: %w", err)
	}
	return consumer.CheckOpen(tx)
}
