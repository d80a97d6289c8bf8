package mirror

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Source is the active version of a view, as the running code defines it.
type Source struct {
	Table
	// Columns selects what a [Batch] scans, from the row x.
	Columns string
	// IsCurrent reports whether the version is still active.
	IsCurrent func(context.Context, pgsql.DB) (bool, error)
	NewBatch  func() Batch
}

// Batch collects the rows of one call.
type Batch interface {
	// Targets returns the destinations of Source.Columns.
	Targets() []any
	// Add keeps the row that was scanned last. A deleted row has only its key.
	Add(id string, deleted bool)
	// Send calls the user's function. It fails if a row could not be decoded.
	Send(ctx context.Context, revision int64) error
}

// mark describes a row as a sender has read it.
type mark struct {
	id, tenant, key string
	stamp           int64
}

// claim is a lease, with the rows that were read under it.
type claim struct {
	state    state
	revision int64
	// readAt precedes the reading of the rows.
	readAt time.Time
	batch  Batch
	marks  []mark // of the rows in batch
	// withheld has the rows of a page that this store must not send now.
	withheld []mark
	last     mark
	// full is set if more rows may be waiting.
	full bool

	copyBegan pgtype.Timestamptz
	copyStamp int64
	copyAfter *string // nil before the first page
}

func (c *claim) size() int { return len(c.marks) + len(c.withheld) }

// errNotClaimed means that another process has been faster, or that the view has switched.
var errNotClaimed = errors.New("nothing was claimed")

// claimTx commits durably, which also makes the asynchronous commits of the rows durable. Its idle limit frees the mirror's
// own row if the process freezes.
func claimTx(lease time.Duration) pgx.TxOptions {
	options := pgsql.MaintenanceTxIdleFor(lease)
	options.BeginQuery += "; " + pgsql.ShortLockWaitSQL + ", " + utcSQL + ", " + pgsql.IndexScansSQL + ", " + pgsql.IndexOrderSQL + `,
  CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END`
	return options
}

// claim takes the lease and reads the next batch of a queue.
func (s *Sender) claim(ctx context.Context, source Source, q *queue) (*claim, error) {
	c := &claim{state: q.state, batch: source.NewBatch()}
	return c, pgsql.Transact(ctx, s.Pool.Work, claimTx(s.leaseTime()), func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, s.sql(`
UPDATE {schema}.mirror_marks SET revision = greatest(revision + 1, (extract(epoch FROM clock_timestamp()) * 1e6)::bigint),
       leased_until = clock_timestamp() + make_interval(secs => $2)
 WHERE `+ownRowSQL+` AND leased_until <= clock_timestamp()
RETURNING revision, clock_timestamp(), changed_at, stamp, key::text`), s.Name, s.leaseTime().Seconds()).
			Scan(&c.revision, &c.readAt, &c.copyBegan, &c.copyStamp, &c.copyAfter)
		if errors.Is(err, pgx.ErrNoRows) {
			return errNotClaimed
		} else if err != nil {
			return err
		}
		// A switch needs the row that is locked now.
		if current, err := source.IsCurrent(ctx, tx); !current || q.state == copying && !c.copyBegan.Valid {
			return cmp.Or(err, errNotClaimed)
		}
		var rows pgx.Rows // read returns the error
		if q.state == copying {
			rows, _ = tx.Query(ctx, s.sql(source.pageSQL(c.copyAfter == nil)), c.copyAfter, q.size)
		} else {
			const due = "{schema}.next_marks($1, $2, $3, $4, $5)"
			rows, _ = tx.Query(ctx, s.sql(source.markedSQL(due)), s.Name, string(q.state), q.lastTenant, q.newest, q.size)
		}
		return c.read(rows, q.size)
	})
}

// markedSQL selects the present rows of some marks. A deleted row is made from its key.
func (s Source) markedSQL(marks string) string {
	return `SELECT ` + idSQL + `, m.tenant, m.key::text, m.stamp, false, x."$deleted", ` + s.Columns + `
  FROM ` + marks + ` m, jsonb_populate_record(NULL::` + s.Quoted + `, m.key) k, LATERAL (
    SELECT r.*, false AS "$deleted" FROM ` + s.Quoted + ` r WHERE (` + s.keyOf("r") + `) = (` + s.keyOf("k") + `)
    UNION ALL SELECT k.*, true LIMIT 1) x`
}

// pageSQL selects $2 rows after the stored key $1, in the form of markedSQL.
func (s Source) pageSQL(first bool) string {
	after := "$1::text IS NULL"
	if !first {
		bounds := make([]string, len(s.Keys))
		for i, column := range s.Keys {
			bounds[i] = "(SELECT k." + column + " FROM jsonb_populate_record(NULL::" + s.Quoted + ", $1::text::jsonb) k)"
		}
		after = "(" + s.keyOf("r") + ") > (" + strings.Join(bounds, ", ") + ")"
	}
	return `SELECT replace({schema}.mirror_id(x."$key")::text, '-', ''), ` + s.tenantOf("x") + `, x."$key"::text, 0,
       ` + s.tenantOf("x") + ` IN ` + unmirroredSQL + `, false, ` + s.Columns + `
  FROM (SELECT r.*, ` + s.storedKeyOf("r") + ` AS "$key" FROM ` + s.Quoted + ` r WHERE ` + after + ` ORDER BY ` + s.keyOf("r") + ` LIMIT $2) x`
}

// read takes rows until they have [pagesize.Bytes].
func (c *claim) read(rows pgx.Rows, limit int) error {
	defer rows.Close()
	var withheld, deleted bool
	targets := append([]any{&c.last.id, &c.last.tenant, &c.last.key, &c.last.stamp, &withheld, &deleted}, c.batch.Targets()...)
	for bytes := 0; !c.full && rows.Next(); {
		if err := rows.Scan(targets...); err != nil {
			return err
		}
		if withheld {
			c.withheld = append(c.withheld, c.last)
		} else {
			c.marks = append(c.marks, c.last)
			c.batch.Add(c.last.id, deleted)
		}
		for _, value := range rows.RawValues() {
			bytes += len(value)
		}
		c.full = c.size() == limit || bytes >= pagesize.Bytes
	}
	rows.Close()
	return rows.Err()
}
