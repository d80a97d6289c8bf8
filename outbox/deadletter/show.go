package deadletter

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Show returns a dead letter with its original message, or [ErrNotFound]. It is the only method that returns a payload,
// which may be confidential.
func (l *Letters) Show(ctx context.Context, id uuid.UUID) (Detail, error) {
	return read(ctx, l, "show", func(tx pgx.Tx) (Detail, error) { return l.readDetail(ctx, tx, id) })
}

func (l *Letters) readDetail(ctx context.Context, tx pgx.Tx, id uuid.UUID) (d Detail, err error) {
	if d.Letter, err = l.load(ctx, tx, id); err != nil {
		return d, err
	}
	stored, err := parking.ScanDeadLetter(tx.QueryRow(ctx, l.sql(showSQL), id))
	if err != nil {
		return d, err
	}
	d.Message, d.Errors, d.FirstErrors = stored.Message, stored.Errors, stored.FirstErrors
	if d.Waiting, err = l.readBlockedKey(ctx, tx, d.Letter, blockedKeySQL); err != nil {
		return d, err
	}
	err = tx.QueryRow(ctx, l.sql(plannedSQL), d.Consumer, d.Version, d.Topic, d.Sequence).Scan(&d.Plan)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return d, err
	}
	rows, _ := tx.Query(ctx, l.sql(actionsSQL), id)
	d.Actions, err = bulk.Collect(rows, func(a *Action) []any { return []any{&a.At, &a.Actor, &a.What, &a.Plan, &a.Reason} })
	return d, err
}

// load reads a dead letter without its payload.
func (l *Letters) load(ctx context.Context, tx pgx.Tx, id uuid.UUID) (d Letter, err error) {
	err = tx.QueryRow(ctx, l.sql(`SELECT `+letterColumns+` FROM {schema}.letters l WHERE l.letter = $1`), id).Scan(d.scanTargets()...)
	if errors.Is(err, pgx.ErrNoRows) {
		err = notFound("dead letter", id)
	}
	return d, err
}

// readBlockedKey reads the state of a dead letter's key. sql is blockedKeySQL, optionally with a locking clause. The
// result is nil if the key is not blocked.
func (l *Letters) readBlockedKey(ctx context.Context, tx pgx.Tx, d Letter, sql string) (*Waiting, error) {
	var w Waiting
	err := tx.QueryRow(ctx, l.sql(sql), d.Consumer, d.Version, d.Topic, d.Sequence).
		Scan(bulk.Into(&w.State, &w.DueAt, &w.Since, &w.Queued, &w.First, &w.Last)...)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	return &w, err
}

const showSQL = `SELECT ` + parking.DeadLetterColumns + ` FROM {schema}.letters l WHERE l.letter = $1`

var blockedKeySQL = parking.BlockedKeySQL("$1", "$2", "$3", "$4")

// plannedSQL finds the running plan that includes a partition key. There is at most one.
const plannedSQL = `
SELECT redrive FROM (` + parking.PlannedSQL + `) r WHERE consumer = $1 AND version = $2 AND topic = $3 AND sequence = $4 LIMIT 1`

const actionsSQL = `
SELECT at, actor, what, redrive, reason FROM {schema}.letter_actions WHERE letter = $1 ORDER BY action LIMIT 1000`

// historyEntry is an operator's action, with the consumer and dead letter that it affected.
type historyEntry struct {
	Action
	Consumer string    `json:"consumer"`
	Letter   uuid.UUID `json:"letter,omitzero"` // zero for a cancelled plan or an accepted gap
}

// History returns the latest 100 actions on the dead letters of a consumer, newest first. An empty name selects all
// consumers. Redrives are listed by [Letters.Plans] instead.
func (internals) History(ctx context.Context, l *Letters, consumer string) ([]historyEntry, error) {
	if err := check.Text("consumer", consumer, 0, "name a consumer, or none for all"); err != nil {
		return nil, err
	}
	return read(ctx, l, "history", func(tx pgx.Tx) ([]historyEntry, error) {
		// A rebuild copies actions with their dead letters. DISTINCT ON returns only the latest copy.
		rows, _ := tx.Query(ctx, l.sql(`
SELECT DISTINCT ON (at, consumer) at, actor, what, redrive, reason, consumer, letter FROM {schema}.letter_actions
 WHERE what <> 'redrive' AND $1 IN ('', consumer) ORDER BY at DESC, consumer DESC, action DESC LIMIT 100`), consumer)
		return bulk.Collect(rows, func(e *historyEntry) []any {
			return []any{&e.At, &e.Actor, &e.What, &e.Plan, &e.Reason, &e.Consumer, &e.Letter}
		})
	})
}
