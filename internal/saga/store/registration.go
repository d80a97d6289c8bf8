package store

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Registered reports whether the saga and its consumers exist.
func (s Store) Registered(ctx context.Context, db pgsql.DB) (ok bool, err error) {
	if err := db.QueryRow(ctx, s.sql(`SELECT EXISTS (SELECT FROM {schema}.saga_names WHERE saga = $1)`), s.Saga).Scan(&ok); err != nil {
		return false, err
	}
	consumers, err := registry.LookupAll(ctx, db, s.Events(), s.Replies())
	for _, c := range consumers {
		if c.Kind != "" && c.Kind != registry.Saga {
			return false, fmt.Errorf("its consumer name is already used by a consumer of kind %s: give the saga another name", c.Kind)
		}
		ok = ok && c.Segments > 0
	}
	return ok, err
}

// Register creates the saga's missing rows. If the saga is new, events up to start never start an instance, even after
// a checkpoint reset.
func (s Store) Register(ctx context.Context, tx pgx.Tx, start eventstore.Position) error {
	if ok, err := s.Registered(ctx, tx); ok || err != nil { // an insert would wait for running batches
		return s.wrap("read the registration", err)
	}
	tag, err := tx.Exec(ctx, s.sql(`INSERT INTO {schema}.saga_names (saga, cleaned_through) VALUES ($1, $2) ON CONFLICT DO NOTHING`), s.Saga, start.Ordinal())
	if tag.RowsAffected() == 0 {
		start = eventstore.Position{}
	}
	if err == nil {
		err = registry.Register(ctx, tx, s.Events(), registry.Spec{Kind: registry.Saga, Segments: 1, Start: start})
	}
	if err == nil && !start.IsZero() {
		_, err = registry.SwapSource(ctx, tx, s.Events(), "", registry.AnySource)
	}
	if err == nil {
		err = registry.Register(ctx, tx, s.Replies(), registry.Spec{Kind: registry.Saga, Segments: 1})
	}
	return s.wrap("register the consumers", err)
}

// AwaitHead returns the highest committed position. It waits up to 30 s until no open append can commit below that
// position.
func (s Store) AwaitHead(ctx context.Context, tx pgx.Tx) (eventstore.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var head int64
	var open bool
	err := tx.QueryRow(ctx, s.sql(`SELECT head FROM {schema}.log_end(0) head WHERE {schema}.require_history(head)`)).Scan(&head)
	for pause := (backoff.Exponential{Min: time.Millisecond, Max: 100 * time.Millisecond}); err == nil; pause.Sleep(ctx) {
		if err = tx.QueryRow(ctx, s.sql(`SELECT {schema}.writing_since($1)`), head-1).Scan(&open); !open {
			break
		}
	}
	if open {
		err = fmt.Errorf("an open transaction has appended events: end it (`daybook status` names it) and install again: %w", err)
	}
	return eventstore.PositionAt(head), s.wrap("find the start position", err)
}

// FindEvent returns one of the given event types that occurs in the log, or "" if none does. It ignores moved events,
// as sagas do. It may scan the whole log.
func (s Store) FindEvent(ctx context.Context, tx pgx.Tx, types []string) (found string, err error) {
	found, err = eventlog.Reader{DB: tx, Schema: s.Schema}.FindType(ctx, types, eventstore.FlagMoved)
	return found, s.wrap("look for start events", err)
}

// Announce records the newest of the versions, and the event types that any of them reads. If either is new, it fences
// the owner of the events consumer, which would otherwise skip events that only the new version reads.
func (s Store) Announce(ctx context.Context, tx pgx.Tx, versions []flow.Parts) error {
	newest := versions[len(versions)-1]
	if newest.Reactor != nil { // a reactor has no versions, but undoing a discard needs its types
		_, err := tx.Exec(ctx, s.sql(announceSQL), s.Saga, flow.TypesOf(versions), 0)
		return s.wrap("record the event types", err)
	}
	tag, err := tx.Exec(ctx, s.sql(announceSQL), s.Saga, flow.TypesOf(versions), newest.Version())
	if err == nil && tag.RowsAffected() > 0 {
		err = registry.Fence(ctx, tx, s.Events())
	}
	return s.wrap("record the versions", err)
}

const announceSQL = `
UPDATE {schema}.saga_names
   SET types = ARRAY(SELECT DISTINCT x.type FROM unnest(types || $2::text[]) x(type) ORDER BY 1), newest = greatest(newest, $3),
       newest_since = CASE WHEN newest < $3 THEN clock_timestamp() ELSE newest_since END,
       newest_by = CASE WHEN newest < $3 THEN '' ELSE newest_by END, newest_why = CASE WHEN newest < $3 THEN '' ELSE newest_why END
 WHERE saga = $1 AND (newest < $3 OR NOT types @> $2::text[])`

// Newest describes the newest version of a saga, and the lease of its events consumer.
type Newest struct {
	Version       int
	Types         []string // the event types that any version reads
	Actor, Reason string   // who withdrew a higher version, and why
	JustWithdrawn bool
	Owned         bool      // the lease has not expired
	Epoch         int64     // the lease's fencing token
	Committed     time.Time // the consumer's last commit
}

// ReadNewest reads the newest version. JustWithdrawn is true for one lease after a withdrawal.
func (s Store) ReadNewest(ctx context.Context, db pgsql.DB, lease time.Duration) (Newest, error) {
	rows, _ := db.Query(ctx, s.sql(newestSQL), s.Saga, EventsConsumer(s.Saga), ConsumerVersion, lease.Seconds())
	n, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[Newest])
	return n, s.wrap("read the newest version", err)
}

var newestSQL = `
SELECT n.newest, n.types, n.newest_by, n.newest_why,
       n.newest_by <> '' AND n.newest_since BETWEEN clock_timestamp() - make_interval(secs => $4) AND clock_timestamp(),
       g.leased > 0, coalesce(g.epoch, 0), coalesce(g.committed_at, 'epoch')
  FROM {schema}.saga_names n, (` + registry.SummarySQL("$2", "$3") + `) g
 WHERE n.saga = $1`

// Retire pauses the saga's consumers. Later statements in tx see everything that the consumers have committed.
func (s Store) Retire(ctx context.Context, tx pgx.Tx, actor, reason string) error {
	reason = registry.Retirement(actor, reason)
	if err := registry.Pause(ctx, tx, s.Events(), reason); err != nil {
		return err
	}
	return registry.Pause(ctx, tx, s.Replies(), reason)
}

// Installed describes a saga or reactor in the store.
type Installed struct {
	Name       string
	Types      []string // the event types that any version reads; empty for a reactor, because older releases do not store them
	Retired    bool
	Unfinished bool // it has instances that have not ended or have open commands, or dead letters
}

// ListInstalled returns all sagas and reactors, ordered by name.
func ListInstalled(ctx context.Context, db pgsql.DB, schema string) ([]Installed, error) {
	events, replies := registry.SagaConsumerSQL("n.saga"), registry.SagaRepliesSQL("n.saga")
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT n.saga, CASE WHEN n.newest > 0 THEN n.types END, c.retired,
       EXISTS (SELECT FROM {schema}.sagas s WHERE s.saga = n.saga AND s.ended_at IS NULL)
       OR EXISTS (SELECT FROM {schema}.sagas s WHERE s.saga = n.saga AND `+flow.OpenAfterEndSQL+`)
       OR `+parking.HasBlockedSQL(events, "$1")+` OR `+parking.HasBlockedSQL(replies, "$1")+`
  FROM {schema}.saga_names n, LATERAL (SELECT `+registry.SagaRetiredSQL(events, "$1")+`) c(retired)
 WHERE c.retired IS NOT NULL ORDER BY n.saga`, schema), ConsumerVersion)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Installed])
}
