package importer

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// stream holds the events that a chunk has for one stream, and the stored state of that stream.
type stream struct {
	head
	lifecycle
	id     eventstore.StreamID
	name   string
	tenant string
	first  eventstore.Version
	events []*eventstore.RecordedEvent // from version first
}

// head is a stream's row in the streams table, as it was before the chunk is written.
type head struct {
	version   eventstore.Version
	closed    bool
	partition int
	key       string // empty if the stream is its own partition key
	floor     int64
}

// Lifecycle has the fields of postgres.ImportLifecycle.
type Lifecycle struct {
	Closes, StartsPeriod func(eventstore.RecordedEvent) bool
}

// lifecycle has the versions at which a chunk closes a stream and starts its latest period, or 0.
type lifecycle struct{ closesAt, periodAt eventstore.Version }

func (w Writer) lifecyclesOf(chunk []eventstore.RecordedEvent) map[eventstore.StreamID]lifecycle {
	if w.Lifecycle == nil {
		return nil
	}
	found := map[eventstore.StreamID]lifecycle{}
	for _, e := range chunk {
		closes := w.Lifecycle.Closes != nil && w.Lifecycle.Closes(e)
		startsPeriod := w.Lifecycle.StartsPeriod != nil && w.Lifecycle.StartsPeriod(e)
		l := found[e.Stream]
		if closes && l.closesAt == 0 {
			l.closesAt = e.Version
		}
		if startsPeriod {
			l.periodAt = e.Version
		}
		if closes || startsPeriod {
			found[e.Stream] = l
		}
	}
	return found
}

func (s *stream) last() eventstore.Version { return s.first + eventstore.Version(len(s.events)) - 1 }

type streams map[eventstore.StreamID]*stream

// groupByStream splits a chunk by stream. The first event of a new stream sets its partition key.
func (w Writer) groupByStream(batch Batch) (list []*stream, byID streams, _ error) {
	byID = streams{}
	for i := range batch.events {
		e := &batch.events[i]
		s := byID[e.Stream]
		if s == nil {
			s = &stream{id: e.Stream, name: e.Stream.String(), tenant: tenancy.Of(&e.EventData), first: e.Version, lifecycle: batch.lifecycles[e.Stream]}
			if e.PartitionKey != s.name {
				s.key = e.PartitionKey
			}
			s.partition = protocol.PartitionOf(cmp.Or(s.key, s.name), w.Partitions)
			list, byID[e.Stream] = append(list, s), s
		}
		if e.Version != s.last()+1 {
			return nil, nil, s.versionError(e.Version, s.last()+1)
		}
		s.events = append(s.events, e)
	}
	return list, byID, nil
}

func (s *stream) versionError(got, want eventstore.Version) error {
	return invalid("Version", got, fmt.Sprintf("is out of sequence: stream %q needs version %d next", s.name, want),
		"pass each stream's events in order, numbered from 1 without gaps")
}

// lock locks the streams and reads their rows. It reads in a separate statement, in order to see the commits that were
// made while it waited for the locks.
func (w Writer) lock(ctx context.Context, tx pgx.Tx, list []*stream) error {
	names, partitions := make([]string, len(list)), make([]int32, len(list))
	for i, s := range list {
		names[i], partitions[i] = s.name, int32(s.partition)
	}
	b := &pgx.Batch{}
	b.Queue(w.SQL.applySettings)
	b.Queue(w.SQL.lock, names, partitions)
	b.Queue(w.SQL.heads, names).Query(func(rows pgx.Rows) error {
		var ord int
		var h head
		_, err := pgx.ForEachRow(rows, []any{&ord, &h.version, &h.closed, &h.partition, &h.key, &h.floor}, func() error {
			list[ord-1].head = h
			return nil
		})
		return err
	})
	return tx.SendBatch(ctx, b).Close()
}

// checkClosing refuses to close a stream of a tenant that is not active. The events table checks only the streams that
// get events. A move could otherwise miss the change.
func (w Writer) checkClosing(ctx context.Context, tx pgx.Tx, list []*stream) error {
	var tenants []string
	for _, s := range list {
		if s.tenant != "" && s.closesAt > 0 && !s.closed && s.last() <= s.version {
			tenants = append(tenants, s.tenant)
		}
	}
	if len(tenants) == 0 {
		return nil
	}
	b := &pgx.Batch{}
	b.Queue(w.SQL.register)
	b.Queue(pgsql.Expand(refuseInactiveSQL, w.Schema), tenants)
	return tx.SendBatch(ctx, b).Close()
}

// checkForgotten refuses a new event with personal values of a forgotten subject, unless they are to be stored as erased.
// Events that are stored or left out pass, so that an erasure does not keep an import from resuming.
func (w Writer) checkForgotten(batch Batch, byID streams) error {
	for i, err := range batch.refusals {
		if e := &batch.events[i]; err != nil && w.Origin.RefuseForgotten && e.Version > byID[e.Stream].version {
			return fmt.Errorf("stream %q, version %d: %w, or import the event with empty personal fields", e.Stream, e.Version, err)
		}
	}
	return nil
}

// checkTimes refuses a new event whose time lies ahead. AsOf would omit it and the rest of its stream, and a window would
// take every later event for a late one. An event without a time gets now, so it must not precede one that has a time.
func checkTimes(batch Batch, byID streams, now time.Time) error {
	for i := range batch.events {
		e := &batch.events[i]
		s := byID[e.Stream]
		switch {
		case e.Version <= s.version, batch.copied[i]:
		case e.RecordedAt.After(now.Add(eventlog.MaxLead)):
			return invalid("RecordedAt", e.RecordedAt.Format(time.RFC3339),
				fmt.Sprintf("of stream %q, version %d, is %s ahead of the store's clock", s.name, e.Version, e.RecordedAt.Sub(now).Round(time.Second)),
				"correct its time zone, or the source's clock")
		case e.RecordedAt.IsZero() && e.Version < s.last() && !s.events[e.Version+1-s.first].RecordedAt.IsZero():
			return invalid("RecordedAt", "", fmt.Sprintf("is not set in stream %q at version %d, but the next event has one", s.name, e.Version),
				"give this event a time too")
		}
	}
	return nil
}

// verify checks that the chunk leaves no gap in any stream. If some of its versions are already stored, as when an
// import is resumed, they must have the same events.
//
// A stream that is left out counts as stored from here on, so that the chunk writes nothing that belongs to it.
func (w Writer) verify(ctx context.Context, tx pgx.Tx, list []*stream) error {
	var resumed []*stream
	for _, s := range list {
		var err error
		switch {
		case w.leavesOut(s):
			continue
		case s.first > s.version+1:
			return s.versionError(s.first, s.version+1)
		case s.closed && s.last() > s.version:
			err = w.leaveOut(s, s.version+1, &eventstore.ClosedError{Stream: s.id})
		case s.closesAt > 0 && s.closesAt < s.last():
			return s.closingError()
		case s.closesAt > 0 && s.closesAt < s.version:
			err = w.leaveOut(s, s.closesAt, s.closingError())
		}
		if err != nil {
			return err
		}
		if s.first <= s.version {
			resumed = append(resumed, s)
		}
	}
	if err := w.compare(ctx, tx, resumed); err != nil {
		return err
	}
	for _, s := range list {
		if w.leavesOut(s) {
			s.version, s.lifecycle = max(s.version, s.last()), lifecycle{}
		}
	}
	return nil
}

func (s *stream) closingError() error {
	return invalid("Lifecycle", s.closesAt, fmt.Sprintf("is the version that closes stream %q, which has later events", s.name),
		"close a stream only at its last event")
}

// leavesOut reports whether any of the chunk's events of s is left out.
func (w Writer) leavesOut(s *stream) bool {
	from, found := w.LeftOut[s.id]
	return found && from <= s.last()
}

// leaveOut leaves s out from a version on, or returns refusal if the import leaves nothing out. A rollback need not undo
// this, because stored events do not change and closed streams are not reopened.
func (w Writer) leaveOut(s *stream, from eventstore.Version, refusal error) error {
	if w.LeftOut == nil {
		return refusal
	}
	w.LeftOut[s.id] = min(from, cmp.Or(w.LeftOut[s.id], from))
	return nil
}

// advance writes the new versions and lifecycles to the streams table, and restores the session's settings.
func (w Writer) advance(ctx context.Context, tx pgx.Tx, list []*stream) error {
	var names, keys []string
	var versions, floors, periods []int64
	var partitions []int32
	var closed []bool
	var lastEvents []pgtype.UUID
	for _, s := range list {
		if s.last() > s.version || s.lifecycle != (lifecycle{}) {
			names, keys, partitions = append(names, s.name), append(keys, s.key), append(partitions, int32(s.partition))
			versions = append(versions, int64(max(s.last(), s.version)))
			floors = append(floors, s.floor)
			closed = append(closed, s.closesAt > 0)
			periods = append(periods, int64(s.periodAt))
			lastEvents = append(lastEvents, pgtype.UUID{Bytes: s.events[len(s.events)-1].ID, Valid: s.last() > s.version})
		}
	}
	b := &pgx.Batch{}
	b.Queue(w.SQL.advance, names, versions, partitions, keys, floors, closed, periods, lastEvents)
	b.Queue(w.SQL.restoreSettings)
	return tx.SendBatch(ctx, b).Close()
}
