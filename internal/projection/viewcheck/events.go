package viewcheck

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

const pageEvents = 1000

// maxUnsettled is how far a tenant's backlog may lower the settled position. A refold can then run while the backlog
// shrinks, but reads the positions after it under a lock. An older backlog must stand still, like a blocked key.
const maxUnsettled = 500_000

// applied describes the events that a view's rows contain.
type applied struct {
	registry.Cut                  // empty for an inline view, whose queue is consulted when events are read
	discarded    []int64          // sorted
	leftOut      parking.Discards // also those without a dead letter
	start        int64            // exclusive; not 0 if a subscription began at the head
	settled      int64            // up to here, only dead letters and old backlogs can still be applied
	end          int64
	everything   bool // no build exists yet, so all events up to end count
}

// tablesOfReplay returns the tables that say which events a view has applied, together with those of the events.
func tablesOfReplay(store string) []string {
	return pgsql.Tables(store, "events", "streams", "consumers", "segments", "checkpoints", "subscribers", "parked", "letters", "discards",
		"projection_versions", "projection_pending", "erasures")
}

// snapshotOf returns the options of a transaction that compares the rows of b with its events.
func snapshotOf(b versions.Build) pgx.TxOptions {
	return pgsql.SnapshotTxOf(append(tablesOfReplay(b.Store), tableOf(b))...)
}

// readApplied reads which events the view has applied. tx must have one snapshot, or hold locks that keep the view from
// advancing.
func (w Worker) readApplied(ctx context.Context, tx pgx.Tx) (a applied, err error) {
	b := w.Build
	if b.IsInline() {
		err = tx.QueryRow(ctx, w.sql(`
SELECT head, least(head, `+versions.FirstQueuedSQL+` - 1)
  FROM (SELECT `+eventlog.EndSQL+` AS head OFFSET 0) e WHERE {schema}.require_history(head)`), b.Name, b.Version).Scan(&a.end, &a.settled)
		return a, eventlog.ExplainMissing(err)
	}
	if a.Cut, err = registry.ReadCut(ctx, tx, b.Ref); err != nil {
		return a, err
	}
	if len(a.Applied) == 0 {
		return a, errors.New("the version has no checkpoint: install it again")
	}
	a.settled, a.end = slices.Min(a.Applied), slices.Max(a.Applied)
	for _, backlogs := range a.Backlogs {
		for _, backlog := range backlogs {
			if a.end-backlog.First < maxUnsettled {
				a.settled = min(a.settled, backlog.First-1)
			}
		}
	}
	err = tx.QueryRow(ctx, w.sql(`
SELECT ARRAY(SELECT position FROM (`+parking.DiscardedSQL("$1", "$2")+`) l ORDER BY position),
       (SELECT coalesce(min(start_position), 0) FROM (`+registry.SubscriptionsSQL("$1", "$2")+`) s)`), b.Name, b.Version).
		Scan(&a.discarded, &a.start)
	if err != nil {
		return a, err
	}
	a.leftOut, err = parking.Owner{Schema: b.Store, Consumer: b.Name, Version: b.Version}.ReadDiscards(ctx, tx)
	return a, err
}

func (a applied) contains(e *eventstore.RecordedEvent) bool {
	position := e.Position.Ordinal()
	blockedFrom, blocked := a.Parked[e.PartitionKey]
	if tenant := tenancy.Of(&e.EventData); !blocked && tenant != "" {
		blockedFrom, blocked = a.Parked[control.TenantKey(tenant)]
	}
	_, waits := a.BacklogWith(tenancy.Of(&e.EventData), e)
	_, discarded := slices.BinarySearch(a.discarded, position)
	return position <= a.Applied[e.Partition] && !waits && !(blocked && position >= blockedFrom) && !discarded && !a.leftOut.Has(e)
}

// continues reports whether a contains the same events as earlier, up to the settled position of earlier.
func (a applied) continues(earlier applied) bool {
	later := func(position int64) bool { return position > earlier.settled }
	omitted := func(a applied) (map[string]int64, []int64) {
		parked := map[string]int64{}
		maps.Copy(parked, a.Parked)
		maps.DeleteFunc(parked, func(_ string, position int64) bool { return later(position) })
		for tenant, backlogs := range a.Backlogs {
			for _, b := range backlogs {
				if !later(b.First) {
					parked[control.BacklogKey(tenant, b.FirstPartition)] = b.First
				}
			}
		}
		return parked, slices.DeleteFunc(slices.Clone(a.discarded), later)
	}
	parked, discarded := omitted(a)
	wasParked, wasDiscarded := omitted(earlier)
	return a.settled >= earlier.settled && maps.Equal(parked, wasParked) && slices.Equal(discarded, wasDiscarded)
}

// eachPage calls f with the applied events after one position and up to another. If streams is not nil, it reads only
// their events. Without a Source, f must not use db.
func (w Worker) eachPage(ctx context.Context, db pgsql.DB, streams *eventlog.Selection, a applied, after, end int64, f func(protocol.Page) error) error {
	for page, err := range w.pages(ctx, db, streams, max(after, a.start), end) {
		if err != nil {
			return err
		}
		if !w.Build.IsInline() && !a.everything {
			if w.Source != nil {
				page.Events = slices.Clone(page.Events) // a source may share its pages between readers
			}
			page.Events = slices.DeleteFunc(page.Events, func(e eventstore.RecordedEvent) bool {
				return e.Position.Ordinal() > end || !a.contains(&e)
			})
		}
		for _, e := range page.Events {
			if !slices.Contains(w.Types, e.Type) && slices.Contains(w.Build.Types, e.Type) {
				return fmt.Errorf("the worker has no fold for %q at position %s: deploy the code that has it, or raise Version", e.Type, e.Position)
			}
		}
		if w.Source != nil { // Migrate checks the categories for a rehearsal
			if err := w.Merges.Learn(ctx, w.Pool.Work, w.Build.Store, page.Events); err != nil {
				return err
			}
		}
		if err := f(page); err != nil {
			return err
		}
	}
	return nil
}

// pages yields the events of the view's types after one position, at least up to another. For an inline view, these are
// the committed events that are not queued. Unlike a source, it then reads beyond the safe head.
func (w Worker) pages(ctx context.Context, db pgsql.DB, streams *eventlog.Selection, after, end int64) iter.Seq2[protocol.Page, error] {
	log := eventlog.Reader{DB: db, Schema: w.Build.Store}
	q := eventlog.Query{After: after, Through: end, Types: w.readTypes(), Limit: pageEvents}
	if w.Build.IsInline() {
		q.Where = `NOT ` + versions.IsQueuedSQL
		q.Args = []any{w.Build.Name, w.Build.Version}
	}
	if streams != nil {
		return log.ScanSelected(ctx, *streams, q)
	}
	if w.Source == nil {
		return log.Stream(ctx, q)
	}
	return func(yield func(protocol.Page, error) bool) {
		for q.After < end {
			var page protocol.Page
			var err error
			if w.Build.IsInline() {
				page, err = log.Scan(ctx, q)
			} else {
				page, err = w.readSource(ctx, q.After)
			}
			if !yield(page, err) || err != nil {
				return
			}
			q.After = page.Through.Ordinal()
		}
	}
}

// readTypes returns the event types to read, including those that only other deployments of this version fold.
func (w Worker) readTypes() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(w.Types, w.Build.Types))))
}

// readSource waits for a page that reaches beyond a position.
func (w Worker) readSource(ctx context.Context, position int64) (protocol.Page, error) {
	after := eventstore.PositionAt(position)
	for {
		page, err := w.Source.ReadPage(ctx, after, eventstore.Filter{Types: w.readTypes(), PageBytes: pagesize.Bytes}, pageEvents)
		if err != nil || page.Through.After(after) {
			return page, err
		}
		if err := w.Source.Wait(ctx, after); err != nil {
			return page, err
		}
	}
}
