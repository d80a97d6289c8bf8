package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// tortureActions must each happen at least once, or the run was too short to be meaningful.
var tortureActions = []string{
	"exact", "hot", "several", "checked", "conflict", "transaction", "rolled back", "savepoint released", "savepoint rolled back",
	"prepared", "raw", "raw into a table partition", "copy", "killed", "cut off", "range attached", "unrelated", "standalone message", "group commit",
}

// write makes appends of random kinds until the run ends.
func (x *torture) write(r *rand.Rand, number int) {
	own := newStream("own")
	var version eventstore.Version
	raw := &rawWriter{x: x, stream: newStream("raw")}
	for !x.stopped() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		var err error
		switch kind := r.IntN(100); {
		case kind < 5:
			x.burst(ctx, r, number)
		case kind < 20:
			own, version, err = x.appendExact(ctx, r, own, version)
		case kind < 40:
			err = x.append(ctx, "hot", x.randomWrites(r, 1)...)
		case kind < 55:
			err = x.append(ctx, "several", x.randomWrites(r, 2+r.IntN(3))...)
		case kind < 70:
			err = x.appendInTx(ctx, r)
		case kind < 78:
			err = x.appendInSavepoint(ctx, r)
		case kind < 83:
			err = x.appendPrepared(ctx, r)
		case kind < 89:
			err = x.writeMessage(ctx, r)
		default:
			err = raw.write(ctx, r)
		}
		cancel()
		x.classifyError(number, err)
	}
}

// classifyError counts the errors that the disruptions are expected to cause, and records any other as a fault.
func (x *torture) classifyError(number int, err error) {
	var pgErr *pgconn.PgError
	var netErr net.Error
	switch {
	case err == nil:
	case errors.Is(err, eventstore.ErrConflict):
		x.count("conflict")
	case errors.Is(err, eventstore.ErrUnconfirmed), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed),
		errors.As(err, &netErr), strings.Contains(err.Error(), "conn closed"):
		x.count("cut off")
	case errors.As(err, &pgErr) && pgErr.Code == "57P01": // terminated by an administrator
		x.count("cut off")
	case errors.As(err, &pgErr) && pgErr.Code == "42704": // finishPrepared has already committed the transaction.
		x.count("prepared, committed by operator")
	case errors.Is(err, eventstore.ErrBusy) && errors.As(err, &pgErr) && pgErr.Code == "40P01":
		x.count("deadlock in a caller's transaction")
	default:
		x.fault("writer %d: %v", number, err)
	}
}

func randomEvents(r *rand.Rand, n int) []eventstore.EventData {
	list := make([]eventstore.EventData, n)
	for i := range list {
		list[i] = eventWithID(strings.Repeat("x", r.IntN(400)))
	}
	return list
}

// append calls Store.Append and records the outcome in the ledger if it is certain.
func (x *torture) append(ctx context.Context, name string, writes ...eventstore.Write) error {
	result, err := x.store.Append(ctx, writes...)
	switch {
	case err == nil:
		x.count(name)
		for _, w := range writes {
			if len(w.Events) == 0 {
				x.count("checked")
			}
		}
		x.ledger.committed(writes, result)
	case errors.Is(err, eventstore.ErrConflict):
		x.ledger.rolledBack(writes)
	}
	return err
}

// burst makes concurrent appends that qualify for group commit, on new, existing and contended streams.
func (x *torture) burst(ctx context.Context, r *rand.Rand, number int) {
	writes := x.randomWrites(r, 1)
	for range 7 {
		id := eventstore.NewStreamID("burst", fmt.Sprint(r.IntN(200)))
		writes = append(writes, eventstore.To(id, eventstore.AnyVersion, randomEvents(r, 1+r.IntN(3))...))
	}
	for _, err := range concurrently(len(writes), func(i int) error {
		writes[i].NewIDs = true
		return x.append(ctx, "burst", writes[i])
	}) {
		x.classifyError(number, err)
	}
}

// appendExact extends a stream that has no other writer. After an unknown outcome it resends the same event IDs, which
// must either return the first result or store the events.
func (x *torture) appendExact(
	ctx context.Context, r *rand.Rand, id eventstore.StreamID, version eventstore.Version,
) (eventstore.StreamID, eventstore.Version, error) {
	w := eventstore.To(id, eventstore.Exactly(version), randomEvents(r, 1+r.IntN(3))...)
	w.NewIDs = r.IntN(2) == 0 // without the search for IDs, the append is a single statement
	var err error
	for range 20 { // The retry's connection may be killed too.
		var result eventstore.AppendResult
		if result, err = x.store.Append(ctx, w); err == nil {
			if result.Repeated {
				x.count("repeated")
			}
			x.count("exact")
			x.ledger.committed([]eventstore.Write{w}, result)
			if r.IntN(50) == 0 {
				return newStream("own"), 0, nil
			}
			return id, result.Versions[id], nil
		}
		if errors.Is(err, eventstore.ErrConflict) {
			x.fault("stream %q of one writer: %v", id, err)
			break
		}
		x.classifyError(-1, err)
	}
	return newStream("own"), 0, err
}

// randomWrites returns writes to n hot streams and sometimes a new one, in random order and with random expected
// versions.
func (x *torture) randomWrites(r *rand.Rand, n int) []eventstore.Write {
	var writes []eventstore.Write
	for _, i := range r.Perm(len(x.hot))[:n] {
		expected := eventstore.AnyVersion
		switch r.IntN(8) {
		case 0:
			expected = eventstore.StreamExists
		case 1:
			expected = eventstore.Exactly(eventstore.Version(r.IntN(2000)))
		}
		count := r.IntN(4)
		if n == 1 {
			count = 1 + r.IntN(3)
		}
		writes = append(writes, eventstore.To(x.hot[i], expected, randomEvents(r, count)...))
	}
	if r.IntN(3) == 0 {
		writes = append(writes, eventstore.To(newStream("new"), eventstore.NoStream, randomEvents(r, 1+r.IntN(2))...))
	}
	r.Shuffle(len(writes), func(i, k int) { writes[i], writes[k] = writes[k], writes[i] })
	return writes
}

// linger pauses for a random time, to keep a transaction open.
func linger(ctx context.Context, r *rand.Rand) {
	d := time.Duration(r.Int64N(int64(20 * time.Millisecond)))
	if r.IntN(100) == 0 {
		d = 1500 * time.Millisecond
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// txWrites returns writes for a caller's transaction. Most go to new streams, so that a lingering transaction does not
// block all writers.
func (x *torture) txWrites(r *rand.Rand) []eventstore.Write {
	if r.IntN(10) == 0 {
		return x.randomWrites(r, 1+r.IntN(2))
	}
	return []eventstore.Write{
		eventstore.To(newStream("tx"), eventstore.NoStream, randomEvents(r, 1+r.IntN(3))...),
		eventstore.Check(newStream("absent"), eventstore.NoStream),
		eventstore.To(newStream("tx"), eventstore.AnyVersion, randomEvents(r, 1)...),
	}
}

// appendInTx appends in a transaction that may have done other work first. It then lingers, and commits or rolls back.
func (x *torture) appendInTx(ctx context.Context, r *rand.Rand) error {
	tx, err := x.pool.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }() // after a commit it does nothing
	if r.IntN(2) == 0 {
		if _, err := tx.Exec(ctx, `SELECT pg_current_xact_id()`); err != nil {
			return err
		}
		linger(ctx, r)
	}
	writes := x.txWrites(r)
	result, err := livetest.InTx(x.store, tx).Append(ctx, writes...)
	if errors.Is(err, eventstore.ErrConflict) {
		x.ledger.rolledBack(writes)
		x.count("conflict")
		return tx.Commit(ctx) // a conflict leaves the transaction usable
	}
	if err != nil {
		return err
	}
	linger(ctx, r)
	if r.IntN(10) == 0 {
		if err := tx.Rollback(ctx); err != nil {
			return err
		}
		x.ledger.rolledBack(writes)
		x.count("rolled back")
		return nil
	}
	if err := tx.Commit(ctx); err != nil {
		return err
	}
	x.ledger.committed(writes, result)
	x.count("transaction")
	return nil
}

// appendInSavepoint appends under a savepoint, releases it or rolls it back, and appends again. The second append must
// be registered even if the rollback removed the first registration.
func (x *torture) appendInSavepoint(ctx context.Context, r *rand.Rand) error {
	tx, err := x.pool.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }() // after a commit it does nothing
	inner, err := tx.Begin(ctx)
	if err != nil {
		return err
	}
	first := x.txWrites(r)
	firstResult, err := livetest.InTx(x.store, inner).Append(ctx, first...)
	if err != nil {
		return err
	}
	released := r.IntN(2) == 0
	if released {
		err = inner.Commit(ctx)
	} else {
		linger(ctx, r)
		err = inner.Rollback(ctx)
	}
	if err != nil {
		return err
	}
	second := []eventstore.Write{eventstore.To(newStream("tx"), eventstore.NoStream, randomEvents(r, 2)...)}
	secondResult, err := livetest.InTx(x.store, tx).Append(ctx, second...)
	if err != nil {
		return err
	}
	linger(ctx, r)
	if err := tx.Commit(ctx); err != nil {
		return err
	}
	x.ledger.committed(second, secondResult)
	if released {
		x.count("savepoint released")
		x.ledger.committed(first, firstResult)
	} else {
		x.count("savepoint rolled back")
		x.ledger.rolledBack(first)
	}
	return nil
}

// appendPrepared appends with two-phase commit. The second phase may use a different connection.
func (x *torture) appendPrepared(ctx context.Context, r *rand.Rand) error {
	writes := []eventstore.Write{eventstore.To(newStream("prepared"), eventstore.NoStream, randomEvents(r, 1+r.IntN(2))...)}
	gid := uuid.NewString()
	var result eventstore.AppendResult
	err := pgx.BeginFunc(ctx, x.pool, func(tx pgx.Tx) (err error) {
		if result, err = livetest.InTx(x.store, tx).Append(ctx, writes...); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, `PREPARE TRANSACTION '`+gid+`'`); err != nil {
			return err
		}
		return errPrepared
	})
	if !errors.Is(err, errPrepared) {
		return err
	}
	linger(ctx, r)
	if r.IntN(10) == 0 {
		if _, err := x.pool.Exec(ctx, `ROLLBACK PREPARED '`+gid+`'`); err != nil {
			return err
		}
		x.ledger.rolledBack(writes)
		return nil
	}
	if _, err := x.pool.Exec(ctx, `COMMIT PREPARED '`+gid+`'`); err != nil {
		return err
	}
	x.ledger.committed(writes, result)
	x.count("prepared")
	return nil
}

// errPrepared makes BeginFunc roll back, which does nothing after PREPARE TRANSACTION.
var errPrepared = errors.New("prepared")

// kill terminates the backend of a random active writer.
func (x *torture) kill(r *rand.Rand) error {
	rows, err := x.admin.Query(context.Background(), `SELECT pid FROM pg_stat_activity
		WHERE datname = current_database() AND application_name = $1 AND state IN ('active', 'idle in transaction')`, tortureWriter)
	if err != nil {
		return err
	}
	pids, err := pgx.CollectRows(rows, pgx.RowTo[int32])
	if err != nil || len(pids) == 0 {
		return err
	}
	if _, err := x.admin.Exec(context.Background(), `SELECT pg_terminate_backend($1)`, pids[r.IntN(len(pids))]); err != nil {
		return err
	}
	x.count("killed")
	return nil
}

// attachRanges adds table partitions ahead of the writers, as Store.Run does.
func (x *torture) attachRanges(*rand.Rand) error {
	var added int
	if err := x.admin.QueryRow(context.Background(), `SELECT daybook.ensure_ranges(8)`).Scan(&added); err != nil {
		return err
	}
	for range added {
		x.count("range attached")
	}
	return nil
}

// finishPrepared commits the prepared transactions of killed writers, as an operator would. Otherwise they would hold
// the safe head forever.
func (x *torture) finishPrepared(*rand.Rand) error {
	rows, err := x.admin.Query(context.Background(),
		`SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND prepared < clock_timestamp() - interval '2 seconds'`)
	if err != nil {
		return err
	}
	gids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	for _, gid := range gids {
		var pgErr *pgconn.PgError
		if _, err := x.admin.Exec(context.Background(), `COMMIT PREPARED '`+gid+`'`); errors.As(err, &pgErr) && pgErr.Code == "42704" {
			continue // The writer finished it first.
		} else if err != nil {
			return fmt.Errorf("commit prepared: %w", err)
		}
	}
	return nil
}

// holdUnrelated keeps open a transaction that has an ID but does not write to the log.
func (x *torture) holdUnrelated(*rand.Rand) error {
	if x.stopped() {
		return nil
	}
	return pgx.BeginFunc(context.Background(), x.admin, func(tx pgx.Tx) error {
		if _, err := tx.Exec(context.Background(), `CREATE TEMPORARY TABLE IF NOT EXISTS unrelated ON COMMIT DROP AS SELECT 1`); err != nil {
			return err
		}
		x.count("unrelated")
		timer := time.NewTimer(4 * time.Second)
		defer timer.Stop()
		select {
		case <-x.stop:
		case <-timer.C:
		}
		return nil
	})
}
