package commandadmin

import (
	"context"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// requestsPerPage bounds the requests in memory.
const requestsPerPage = 1000

// Request is an action that waits for the dispatcher. It applies to the copies of its command up to Position.
type Request struct {
	ID, Command uuid.UUID
	Position    int64
	Cancel      bool // otherwise it is a retry
	// Stored is set if such a copy has a row in the queue.
	Stored bool

	finished bool
}

// ServeRequests passes the requests up to a position, or up to the checkpoint if that is later, to apply, a page at a
// time. It stores the results of those whose commands have finished.
func (a Admin) ServeRequests(ctx context.Context, through int64, apply func([]Request) error) error {
	for after := int64(math.MinInt64); ; {
		var page []Request
		err := a.send(ctx, func(b *pgx.Batch) {
			b.Queue(pgsql.Expand(requestsSQL, a.Schema), after, through, requestsPerPage).Query(func(rows pgx.Rows) (err error) {
				page, err = bulk.Collect(rows, func(r *Request) []any {
					return []any{&r.ID, &r.Command, &r.Position, &r.Cancel, &r.Stored, &r.finished}
				})
				return err
			})
		})
		if err != nil || len(page) == 0 {
			return err
		}
		last, full := page[len(page)-1].Position, len(page) >= requestsPerPage
		if err := apply(slices.DeleteFunc(page, func(r Request) bool { return r.finished })); err != nil {
			return err
		}
		if err := a.send(ctx, func(b *pgx.Batch) {
			b.Queue(pgsql.Expand(dropPartsSQL+inPageSQL, a.Schema), after, last)
			b.Queue(pgsql.Expand(settleSQL+` AND a.part_of IS NULL`+inPageSQL, a.Schema), after, last)
		}); err != nil || !full {
			return err
		}
		after = last
	}
}

// Cancellations returns the position up to which the copies of each of the commands are cancelled by a request. last is
// the highest position of any request.
func (a Admin) Cancellations(ctx context.Context, commands []string) (through map[uuid.UUID]int64, last int64, err error) {
	through = map[uuid.UUID]int64{}
	b := &pgx.Batch{}
	b.Queue(plansSQL)
	b.Queue(pgsql.Expand(lastRequestSQL, a.Schema)).QueryRow(func(row pgx.Row) error { return row.Scan(&last) })
	b.Queue(pgsql.Expand(cancellationsSQL, a.Schema), commands).Query(func(rows pgx.Rows) error {
		var id uuid.UUID
		var position int64
		_, err := pgx.ForEachRow(rows, []any{&id, &position}, func() error {
			through[id] = max(through[id], position)
			return nil
		})
		return err
	})
	err = a.DB.SendBatch(ctx, b).Close()
	return through, last, err
}

// MarkDue records that the dispatcher has ended a wait, as the request asked.
func (a Admin) MarkDue(ctx context.Context, r Request) error {
	return a.exec(ctx, `UPDATE {schema}.command_actions SET result = 'due' WHERE id = $1::uuid`, r.ID.String())
}

// send runs statements in one transaction and one round trip.
func (a Admin) send(ctx context.Context, statements func(*pgx.Batch)) error {
	b := &pgx.Batch{}
	b.Queue("BEGIN ISOLATION LEVEL READ COMMITTED")
	b.Queue(plansSQL)
	statements(b)
	b.Queue("COMMIT")
	return a.DB.SendBatch(ctx, b).Close()
}

const (
	// plansSQL makes cached plans read by index, even if a table was empty when they were made.
	plansSQL = `SELECT ` + pgsql.GenericPlansSQL + `, ` + pgsql.IndexScansSQL + `, ` + pgsql.NoBitmapScanSQL

	// hasRowSQL is true if a copy of the command that the action a applies to has a row in the queue.
	hasRowSQL = `((SELECT true FROM {schema}.queued_commands q WHERE q.id = a.command AND (q.position <= a.position) IS TRUE LIMIT 1) IS NOT NULL)`

	requestsSQL = `
SELECT a.id::text, a.command::text, a.position, a.action = 'cancel', ` + hasRowSQL + `, ` + resultSQL + ` <> '' FROM {schema}.command_actions a
 WHERE a.result = '' AND a.position > $1::bigint AND a.position <= greatest($2::bigint, ` + checkpointSQL + `)
 ORDER BY a.position FETCH FIRST ($3::bigint) ROWS WITH TIES`

	inPageSQL = ` AND a.position > $1::bigint AND a.position <= $2::bigint`

	// dropPartsSQL removes the requests that an action on a selection no longer needs. Its own record stays.
	dropPartsSQL = `
DELETE FROM {schema}.command_actions a WHERE a.result = '' AND a.part_of IS NOT NULL
   AND (a.action = 'cancel' AND (SELECT q.cancelled FROM {schema}.queued_commands q WHERE q.position = a.position) OR ` + resultSQL + ` <> '')`

	lastRequestSQL   = `SELECT coalesce((SELECT a.position FROM {schema}.command_actions a WHERE a.result = '' ORDER BY 1 DESC LIMIT 1), 0)`
	cancellationsSQL = `
SELECT u.id, a.position FROM unnest($1::text[]) u(id), LATERAL (
  SELECT a.position FROM {schema}.command_actions a WHERE a.command = u.id::uuid AND (a.result = '' AND a.action = 'cancel') IS TRUE OFFSET 0) a`
)
