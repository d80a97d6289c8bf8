package memory

import (
	"context"
	"fmt"
	"strconv"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// Log reads the store's events in pages and waits for new ones, as consumers do.
type Log struct{ store *Store }

// ReadPage returns up to limit events that follow the position after and match f. It ignores f.Limit. Page.Through is
// the position up to which the page is complete. If it equals after, there are no new events; see [Log.Wait].
//
// ReadPage returns an [*eventstore.HistoryError] if after is beyond the end of the log, because such a position must
// come from another store.
func (l *Log) ReadPage(
	ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int,
) (eventstore.Page, error) {
	if err := l.checkRead(ctx, after, f, limit); err != nil {
		return eventstore.Page{}, err
	}
	page, size := eventstore.Page{Through: after}, 0
	for _, e := range l.store.eventsAfter(after) {
		if matches(f, e) {
			if len(page.Events) == limit || f.PageBytes > 0 && size >= f.PageBytes {
				break
			}
			page.Events = append(page.Events, cloneEvent(e))
			size += pagesize.Of(&e)
		}
		page.Through = e.Position
	}
	return page, nil
}

// ReadSequence reads a page of the events of one partition key, given as sequence. An event's partition key defaults to
// its stream ID. The page holds up to limit events in (after, upTo] that match f, in position order. If upTo is zero or
// beyond the end of the log, the end of the log is used. ReadSequence ignores f.Limit.
func (l *Log) ReadSequence(
	ctx context.Context, partition int, sequence string, after, upTo eventstore.Position, f eventstore.Filter, limit int,
) (eventstore.Page, error) {
	if sequence == "" {
		return eventstore.Page{}, &eventstore.InvalidError{Field: "sequence", Reason: "is empty", Remedy: "give the partition key of an event"}
	}
	if err := l.checkRead(ctx, after, f, limit); err != nil {
		return eventstore.Page{}, err
	}
	if end := l.store.lastPosition(); upTo.IsZero() || upTo.After(end) {
		upTo = end
	}
	page, size := eventstore.Page{Through: after}, 0
	for _, e := range l.store.eventsAfter(after) {
		if e.Position.After(upTo) {
			break
		}
		if e.Partition == partition && e.PartitionKey == sequence && matches(f, e) {
			page.Events = append(page.Events, cloneEvent(e))
			size += pagesize.Of(&e)
		}
		if page.Through = e.Position; len(page.Events) == limit || f.PageBytes > 0 && size >= f.PageBytes {
			return page, nil
		}
	}
	if upTo.After(page.Through) {
		page.Through = upTo
	}
	return page, nil
}

func (l *Log) checkRead(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) error {
	if limit < 1 {
		return &eventstore.InvalidError{
			Field: "limit", Value: strconv.Itoa(limit), Reason: "is not positive", Remedy: "ask for at least one event",
		}
	}
	if err := f.Validate(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("memory: read page: %w", err)
	}
	if end := l.store.lastPosition(); after.After(end) {
		return &eventstore.HistoryError{
			Reason: fmt.Sprintf("position %s lies beyond the end of the log at %s", after, end),
			Remedy: "an in-memory store starts empty: read from the zero Position",
		}
	}
	return nil
}

// Wait blocks until the log has an event beyond the position after. If ctx ends first, Wait returns its error.
func (l *Log) Wait(ctx context.Context, after eventstore.Position) error {
	for {
		l.store.mu.Lock()
		grown := l.store.grown
		l.store.mu.Unlock()
		if l.store.lastPosition().After(after) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("memory: wait: %w", ctx.Err())
		case <-grown:
		}
	}
}
