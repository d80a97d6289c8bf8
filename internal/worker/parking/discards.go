package parking

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// The table discards lists the events that a build of a projection leaves out. The trigger note_discard adds a row when a
// dead letter is discarded, and removes it when that is undone. The row outlasts the dead letter.

// Discard identifies an event that a version of a projection leaves out.
type Discard struct {
	Consumer      string
	Version       int
	ID            uuid.UUID
	Stream        string // empty for a message that is no event
	StreamVersion int64
}

// Discards are the events that one build leaves out, by their ID.
type Discards map[uuid.UUID][]Discard

// Has reports whether e is left out.
func (d Discards) Has(e *eventstore.RecordedEvent) bool {
	for _, discard := range d[e.ID] {
		if discard.Stream == streamOf(e) && discard.StreamVersion == int64(e.Version) {
			return true
		}
	}
	return false
}

// Without returns the events that are not left out. It does not change its argument, which readers may share.
func (d Discards) Without(events []eventstore.RecordedEvent) []eventstore.RecordedEvent {
	has := func(e eventstore.RecordedEvent) bool { return d.Has(&e) }
	if len(d) == 0 || !slices.ContainsFunc(events, has) {
		return events
	}
	return slices.DeleteFunc(slices.Clone(events), has)
}

// ReadDiscards reads the events that o leaves out. A worker calls it after it has acquired the lease.
func (o Owner) ReadDiscards(ctx context.Context, db pgsql.DB) (Discards, error) {
	list, err := listDiscards(ctx, db, o.Schema, "consumer = $1 AND version = $2", o.Consumer, o.Version)
	if err != nil {
		return nil, fmt.Errorf("parking: read the discards of %q: %w", o.Consumer, err)
	}
	byID := Discards{}
	for _, d := range list {
		byID[d.ID] = append(byID[d.ID], d)
	}
	return byID, nil
}

// TenantDiscards returns the discards of a tenant's events, without those of shadows. The tenant "" has all events.
func TenantDiscards(ctx context.Context, db pgsql.DB, schema, tenant string) ([]Discard, error) {
	return listDiscards(ctx, db, schema, "$1 IN ('', tenant) AND version > 0 AND stream_id <> ''", tenant)
}

func listDiscards(ctx context.Context, db pgsql.DB, schema, condition string, args ...any) ([]Discard, error) {
	rows, _ := db.Query(ctx, pgsql.Expand("SELECT consumer, version, id, stream_id, stream_version FROM {schema}.discards WHERE "+condition, schema), args...)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Discard])
}

// FirstDiscards returns up to limit of the events that o leaves out, ordered by stream, and the number of all.
func (o Owner) FirstDiscards(ctx context.Context, db pgsql.DB, limit int) (first []Discard, total int, err error) {
	rows, _ := db.Query(ctx, o.sql("SELECT "+messageKey+`, count(*) OVER () FROM {schema}.discards
 WHERE consumer = $1 AND version = $2 ORDER BY stream_id, stream_version, id LIMIT $3`), o.Consumer, o.Version, limit)
	d := Discard{Consumer: o.Consumer, Version: o.Version}
	_, err = pgx.ForEachRow(rows, []any{&d.ID, &d.Stream, &d.StreamVersion, &total}, func() error {
		first = append(first, d)
		return nil
	})
	return first, total, err
}

// AddDiscard makes o leave out an event of a tenant. The caller fences o.
func (o Owner) AddDiscard(b *pgx.Batch, tenant string, d Discard) {
	o.queue(b, "INSERT INTO {schema}.discards VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING", d.ID, d.Stream, d.StreamVersion, tenant)
}

// InheritDiscards makes o leave out the same events as from, which is another build of its projection. o has no workers
// yet, or the caller fences it.
func (o Owner) InheritDiscards(ctx context.Context, tx pgx.Tx, from Owner) error {
	b := &pgx.Batch{}
	o.queue(b, "DELETE FROM {schema}.discards WHERE consumer = $1 AND version = $2")
	o.queue(b, inheritDiscardsSQL, from.Version)
	return tx.SendBatch(ctx, b).Close()
}

// inheritDiscardsSQL locks the rows, so that a concurrent undo either comes first or finds the copy.
const inheritDiscardsSQL = `
INSERT INTO {schema}.discards
SELECT consumer, $2::int, id, stream_id, stream_version, tenant FROM {schema}.discards WHERE consumer = $1 AND version = $3 FOR SHARE`

// LeavesOut reports whether o leaves out the message of a dead letter, which may belong to another build.
func (o Owner) LeavesOut(ctx context.Context, db pgsql.DB, letter uuid.UUID) (bool, error) {
	list, err := listDiscards(ctx, db, o.Schema, "consumer = $1 AND version = $2 AND ("+messageKey+") IN (SELECT "+messageKey+" FROM {schema}.letters WHERE letter = $3)",
		o.Consumer, o.Version, letter)
	return len(list) > 0, err
}

// DiscardedIn returns up to 100 open dead letters of o whose messages another build of its projection leaves out.
func (o Owner) DiscardedIn(ctx context.Context, db pgsql.DB, other Owner) ([]DeadLetter, error) {
	rows, _ := db.Query(ctx, o.sql(discardedInSQL), o.Consumer, o.Version, other.Version)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (DeadLetter, error) { return ScanDeadLetter(row) })
}

// messageKey are the columns that identify a message in the tables letters and discards.
const messageKey = "id, stream_id, stream_version"

const discardedInSQL = `
SELECT ` + DeadLetterColumns + ` FROM {schema}.letters l
 WHERE l.consumer = $1 AND l.version = $2 AND l.state IN ('retrying', 'parked')
   AND (` + messageKey + `) IN (SELECT ` + messageKey + ` FROM {schema}.discards d WHERE d.consumer = $1 AND d.version = $3)
 LIMIT 100`
