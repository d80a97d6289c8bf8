package overview

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Log describes the end of the event log.
type Log struct {
	// Head is the highest committed position. Consumers read up to SafeHead.
	Head     int64 `json:"head"`
	SafeHead int64 `json:"safe_head"`
	// Stall is how long Blocker has hidden committed events from consumers or, if it blocks appends, has been open.
	Stall   time.Duration `json:"stall_ns"`
	Blocker *Blocker      `json:"blocker,omitempty"`
	// Slots are the server's replication slots that retain more than 1 GB of write-ahead log.
	Slots []Slot `json:"slots,omitempty"`

	blocksAppends bool                  // Stall refers to waiting appends
	end           int64                 // the highest valid checkpoint; cleaning the outbox can leave Head below it
	skipped       []pgtype.Range[int64] // positions that failovers left unused
}

// Blocker is the open transaction that holds back the safe head or blocks appends. A prepared transaction has no PID.
type Blocker struct {
	PID         int    `json:"pid,omitempty"`
	Application string `json:"application,omitempty"`
	Prepared    string `json:"prepared,omitempty"`
}

// Slot is a replication slot.
type Slot struct {
	Name   string `json:"name"`
	Active bool   `json:"active"`
	Bytes  int64  `json:"bytes"`
}

// distance counts the usable positions in (from, to].
func (l Log) distance(from, to int64) int64 {
	n := to - from
	for _, gap := range l.skipped {
		n -= max(min(to, gap.Upper-1)-max(from, gap.Lower-1), 0)
	}
	return max(n, 0)
}

func (r *reader) readLog(ctx context.Context) (err error) {
	l := &r.Log
	var head, safe pgtype.Int8
	if err := r.row(ctx, eventlog.SafeHeadSQL, []any{0}, &head, &safe, nil, nil, nil, nil); err != nil {
		return err
	}
	l.Head, l.SafeHead = head.Int64, max(min(safe.Int64, head.Int64), 0)
	if err := r.row(ctx, storeSQL, []any{l.Head}, &r.At, &l.end, &l.skipped); err != nil {
		return err
	}
	if err := r.readOldestTransaction(ctx); err != nil {
		return err
	}
	l.Slots, err = pgx.CollectRows(r.query(ctx, r.sources.Adapt(eventlog.SlotsSQL), eventlog.SlotLimit), pgx.RowToStructByPos[Slot])
	if err == nil && l.SafeHead != l.Head {
		err = r.readStall(ctx)
	}
	r.noteBlockedAppends()
	return err
}

func (r *reader) readStall(ctx context.Context) error {
	var (
		b      Blocker
		open   float64 // seconds; 0 if this role may not see the session
		hidden time.Time
	)
	err := r.row(ctx, r.sources.Adapt(eventlog.BlockerSQL), []any{r.Log.Head}, &b.PID, &b.Application, nil, &open, nil, &b.Prepared)
	if errors.Is(err, pgx.ErrNoRows) { // it has just ended
		return nil
	} else if err != nil {
		return err
	}
	if err := r.row(ctx, hiddenSQL, []any{r.Log.SafeHead}, &hidden); err != nil {
		return err
	}
	r.Log.Blocker, r.Log.Stall = &b, r.age(hidden)
	if open > 0 { // an imported event can be older than its commit
		r.Log.Stall = min(r.Log.Stall, time.Duration(open*float64(time.Second)))
	}
	return nil
}

const storeSQL = `SELECT clock_timestamp(), greatest($1::bigint, ` + eventlog.PassedSQL + `), ` + eventlog.SkippedSQL

var hiddenSQL = `SELECT least(` + eventlog.NextTimeSQL("$1", "") + `, ` + eventlog.NextRowsSQL("o.recorded_at", "$1", "1") + `)`

// probeDatabase finds the conditions under which no process can write a report.
func (r *reader) probeDatabase(ctx context.Context) error {
	err := r.pool.QueryRow(ctx, r.sources.Adapt(probeSQL)).Scan(&r.readOnly, nil, &r.Development, &r.fullLimit)
	if r.diskFull = pgsql.Is(err, outage.DiskFull); r.diskFull || pgsql.Is(err, "53400") { // temp_file_limit forbids the probe
		return nil
	}
	return err
}

// probeSQL writes a temporary file of 70 kB, which needs no privilege. A read-only default of the role or the session
// says nothing about the application.
const probeSQL = `
SELECT EXISTS (SELECT FROM pg_settings s WHERE name = 'default_transaction_read_only' AND setting = 'on' AND source IN ('configuration file', 'database')),
       (SELECT count(*) FROM generate_series(1, CASE WHEN set_config('work_mem', '64kB', true) <> '' THEN 5000 END)),
       ` + development.MarkedSQL + `,` + fullLimitSQL

// appendSample is the number of events that are counted in each interval.
const appendSample = 200

// Appends returns the number of events recorded in each of n intervals that begin at start.
//
// Positions are also used by commands and by rolled-back appends. A busy interval is therefore estimated from its range of
// positions and the density of its first events. An import with old timestamps can hide the intervals before it.
func (r Reading) Appends(ctx context.Context, pool *pgxpool.Pool, start time.Time, step time.Duration, n int) (counts []Backlog, err error) {
	err = bulk.Tx{ReadOnly: true}.Run(ctx, pool, func(tx pgx.Tx) (err error) {
		rows, _ := tx.Query(ctx, pgsql.Expand(appendsSQL, r.Schema), start, step, n, r.Log.Head, appendSample)
		counts, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (b Backlog, err error) {
			var first, sampled, last int64
			err = row.Scan(&b.Count, &first, &sampled, &last)
			if b.Estimated = b.Count == appendSample && sampled < last; b.Estimated {
				b.Count += (appendSample - 1) * r.Log.distance(sampled, last) / max(r.Log.distance(first, sampled), 1)
			}
			return b, err
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the append rate of schema %q: %w", r.Schema, err)
	}
	return counts, nil
}

// appendsSQL finds the last position before each boundary by binary search, because events have no index on time.
// Boundaries a to b share a probe until it separates them, so idle intervals cost nothing.
var appendsSQL = `
WITH RECURSIVE probe(a, b, low, high) AS (
  SELECT 0, $3::int, 0::bigint, $4::bigint
  UNION ALL
  SELECT half.* FROM probe p
   CROSS JOIN LATERAL (SELECT p.low + (p.high - p.low + 1) / 2 AS middle) m
   CROSS JOIN LATERAL (SELECT greatest(-1, least($3::int, floor(extract(epoch FROM
           ` + eventlog.NextTimeSQL("m.middle - 1", "") + ` - $1::timestamptz)
           / extract(epoch FROM $2::interval))))::int AS n OFFSET 0) found
   CROSS JOIN LATERAL (VALUES (p.a, least(p.b, found.n), p.low, m.middle - 1), (greatest(p.a, found.n + 1), p.b, m.middle, p.high)) half(a, b, low, high)
   WHERE p.low < p.high AND half.a <= half.b),
intervals AS (SELECT n, low, lead(low) OVER (ORDER BY n) AS high FROM probe, generate_series(a, b) n WHERE low = high)
SELECT count(s.position), coalesce(min(s.position), 0), coalesce(max(s.position), 0), i.high
  FROM intervals i LEFT JOIN LATERAL (
       SELECT * FROM ` + eventlog.NextSQL("e.position", "i.low", "", "$5::int") + ` e WHERE i.low < i.high OFFSET 0) s ON s.position <= i.high
 WHERE i.n < $3::int GROUP BY i.n, i.high ORDER BY i.n`
