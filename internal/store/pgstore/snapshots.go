package pgstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/snapshot"
)

// Snapshots stores aggregate snapshots in the store's schema. It is safe for concurrent use.
type Snapshots struct{ store *Store }

var _ snapshot.Store = (*Snapshots)(nil)

// Snapshots implements [postgres.Store.Snapshots].
func (s *Store) Snapshots() *Snapshots { return &Snapshots{store: s} }

// Load returns a snapshot and the events from its version on; see [snapshot.Store]. It reads the snapshot and the first
// page of events in one round trip. With more than 7 table partitions, the events need further round trips.
func (s *Snapshots) Load(
	ctx context.Context, stream eventstore.StreamID, fingerprint string, before eventstore.Version,
) (snapshot.Snapshot, iter.Seq2[eventstore.RecordedEvent, error], error) {
	if err := cmp.Or(stream.Validate(), s.store.checkStream(ctx, stream)); err != nil {
		return snapshot.Snapshot{}, nil, err
	}
	period := prefetch.IsFromPeriod(ctx, s)
	if before == 0 {
		fetched, err := prefetch.Take(ctx, s.store, prefetch.Read{Stream: stream, Fingerprint: fingerprint, Period: period}, (*Store).readMany)
		if err != nil || fetched.Events != nil {
			return fetched.Snapshot, fetched.Events, err
		}
		before = math.MaxInt64
	}
	var snap snapshot.Snapshot
	var events iter.Seq2[eventstore.RecordedEvent, error]
	fetch := func() error {
		b := s.readBatch(ctx)
		snap = snapshot.Snapshot{Stream: stream, Fingerprint: fingerprint}
		events = s.queueLoad(ctx, b, &snap, before, prefetch.IsForFold(ctx, s), period)
		return s.store.db(ctx).SendBatch(ctx, b).Close()
	}
	err := fetch()
	if err != nil && s.store.canRereadStale(ctx, err) {
		err = fetch()
	}
	if err != nil {
		return snapshot.Snapshot{}, nil, fmt.Errorf("postgres: load snapshot of %q: %w", stream, s.store.appends.RecordLoad(session.MarkOutage(err)))
	}
	noteSnapshot(ctx, snap)
	return snap, s.store.noteEvents(ctx, events), nil
}

// batch starts a batch that has the store's settings, also behind a pooler.
func (s *Snapshots) batch() *pgx.Batch {
	b := &pgx.Batch{}
	if s.store.cfg.TransactionPooler {
		b.Queue(s.store.sql.applySettings)
	}
	return b
}

// readBatch starts a batch for [Store.db]. A caller's transaction adds the settings itself.
func (s *Snapshots) readBatch(ctx context.Context) *pgx.Batch {
	if joined.Active(ctx) {
		return &pgx.Batch{}
	}
	return s.batch()
}

// queueLoad queues the read of the snapshot for snap's stream and fingerprint. After b has run, snap holds that
// snapshot or is zero, and the returned iterator yields the events from its version on. If period is set and the
// current period starts later, snap is zero and the events begin there.
func (s *Snapshots) queueLoad(
	ctx context.Context, b *pgx.Batch, snap *snapshot.Snapshot, before eventstore.Version, fold, period bool,
) iter.Seq2[eventstore.RecordedEvent, error] {
	store, stream := s.store, snap.Stream
	c := store.ranges.layout.Load().Open(stream, eventstore.Range{}, fold)
	if period {
		c.SkipToPeriod()
	}
	b.Queue(store.sql.snapshotLoad, stream.String(), snap.Fingerprint, int64(before)).QueryRow(func(row pgx.Row) error {
		err := scanSnapshot(row, snap)
		if snap.Version == 0 {
			*snap = snapshot.Snapshot{}
		}
		c.StartAt(snap.Version, snap.Position)
		return err
	})
	c.QueueFromSnapshot(b, snap.Fingerprint, before, func() { *snap = snapshot.Snapshot{} })
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		store.yieldEvents(ctx, store.source(ctx), stream, c, yield)
	}
}

// scanSnapshot reads row into snap. It leaves the version at 0 if there is no row.
func scanSnapshot(row pgx.Row, snap *snapshot.Snapshot) error {
	var position int64
	err := row.Scan(&snap.Version, &position, &snap.ContentType, &snap.Data, &snap.TakenAt)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	snap.Position, snap.TakenAt = eventstore.PositionAt(position), snap.TakenAt.UTC()
	return err
}

// Save stores a snapshot unless one of the same or a later version exists, and deletes all but the newest keep
// snapshots. It takes one round trip. It stores no personal values that were loaded before an erasure of their tenant.
func (s *Snapshots) Save(ctx context.Context, snap snapshot.Snapshot, keep int) error {
	stream, b := snap.Stream.String(), s.batch()
	args := []any{stream, snap.Fingerprint, int64(snap.Version), snap.Position.Ordinal(), snap.ContentType, pgsql.NotNull(snap.Data), snap.TakenAt}
	if number, subjects, personal := s.erasuresSeenBy(ctx, snap); personal {
		b.Queue(s.store.sql.snapshotSavePersonal, append(args, int64(number), subjects)...)
	} else {
		b.Queue(s.store.sql.snapshotSave, args...)
	}
	b.Queue(s.store.sql.snapshotTrim, stream, snap.Fingerprint, max(keep, 1)-1)
	if err := s.store.pool.SendBatch(ctx, b).Close(); err != nil {
		return fmt.Errorf("postgres: save snapshot of %q: %w", snap.Stream, session.MarkOutage(err))
	}
	return nil
}

// erasuresSeenBy returns the number up to which no erasure outdates a snapshot of personal values, and the prefix of the
// subjects whose erasures can.
func (s *Snapshots) erasuresSeenBy(ctx context.Context, snap snapshot.Snapshot) (number uint64, subjects string, personal bool) {
	_, suffix, _ := strings.Cut(snap.Fingerprint, "+e")
	number, err := strconv.ParseUint(suffix, 10, 63)
	if err != nil || !s.store.hasTenants {
		return number, "", err == nil
	}
	tenant, _, _ := tenancy.Split(snap.Stream.ID)
	if known, err := s.store.erasures(ctx); err == nil && known.Of(tenant) <= number {
		number = max(number, known.Total) // the statement then skips the erasures of other tenants
	}
	return number, tenant + "/", true
}

// Delete removes the snapshots of a stream.
func (s *Snapshots) Delete(ctx context.Context, stream eventstore.StreamID) error {
	b := s.batch()
	b.Queue(s.store.sql.snapshotDelete, stream.String())
	if err := s.store.pool.SendBatch(ctx, b).Close(); err != nil {
		return fmt.Errorf("postgres: delete snapshots of %q: %w", stream, session.MarkOutage(err))
	}
	return nil
}

// snapshotDeleteBatch is the number of snapshots deleted per transaction, so that no lock is held for long.
const snapshotDeleteBatch = 500

// DeleteCategory removes the snapshots of all streams in a category, 500 per transaction.
func (s *Snapshots) DeleteCategory(ctx context.Context, category string) (removed int64, err error) {
	if err := eventstore.NewStreamID(category, "id").Validate(); err != nil {
		return 0, err
	}
	// A category contains no dash, and "." follows "-" in byte order, so these bounds cover exactly its streams.
	for from, more := category+"-", true; more; {
		var n int64
		var last string
		b := s.batch()
		b.Queue(s.store.sql.snapshotDeleteMany, from, category+".", snapshotDeleteBatch).QueryRow(func(row pgx.Row) error { return row.Scan(&n, &last) })
		if err := s.store.pool.SendBatch(ctx, b).Close(); err != nil {
			return removed, fmt.Errorf("postgres: delete snapshots of category %q: %w", category, session.MarkOutage(err))
		}
		removed += n
		from, more = last, n == snapshotDeleteBatch // After a full batch, the last stream may have more snapshots.
	}
	return removed, nil
}
