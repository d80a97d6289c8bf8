package overview

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/ops/statussql"
)

// Log describes the end of the event log.
type Log struct {
	// Head is the highest committed position. Consumers read up to SafeHead.
	Head     int64 `json:"head"`
	SafeHead int64 `json:"safe_head"`
	// Stall is how long Blocker has hidden committed events from consumers.
	Stall   time.Duration `json:"stall_ns"`
	Blocker *Blocker      `json:"blocker,omitempty"`
	// Slots are the server's replication slots that retain more than 1 GB of write-ahead log.
	Slots []Slot `json:"slots,omitempty"`

	end     int64                 // the highest valid checkpoint; cleaning the outbox can leave Head below it
	skipped []pgtype.Range[int64] // positions that failovers left unused
}

// Blocker is the open transaction that holds back the safe head. A prepared transaction has no PID.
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
	if err := r.row(ctx, statussql.SafeHead, []any{0}, &head, &safe, nil, nil, nil, nil); err != nil {
		return err
	}
	l.Head, l.SafeHead = head.Int64, max(min(safe.Int64, head.Int64), 0)
	if err := r.row(ctx, storeSQL, []any{l.Head}, &r.At, &l.end, &l.skipped, nil, nil); err != nil {
		return err
	}
	l.Slots, err = pgx.CollectRows(r.query(ctx, statussql.Slots, statussql.SlotLimit), pgx.RowToStructByPos[Slot])
	if err != nil || l.SafeHead == l.Head {
		return err
	}
	return r.readStall(ctx)
}

func (r *reader) readStall(ctx context.Context) error {
	var (
		b      Blocker
		open   float64 // seconds; 0 if this role may not see the session
		hidden time.Time
	)
	err := r.row(ctx, statussql.Blocker, []any{r.Log.Head}, &b.PID, &b.Application, nil, &open, nil, &b.Prepared)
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

// storeSQL also makes the later statements use ordered index scans, which stop at their limit.
const storeSQL = `
SELECT clock_timestamp(), greatest($1::bigint, outbox_cleaned, timeline_start, (SELECT max(cleaned) FROM {schema}.outbox_topics)), skipped,
       set_config('enable_sort', 'off', true), set_config('enable_bitmapscan', 'off', true)
  FROM {schema}.store`

const hiddenSQL = `
SELECT least((SELECT recorded_at FROM {schema}.events WHERE position > $1 ORDER BY position LIMIT 1),
             (SELECT recorded_at FROM {schema}.outbox WHERE first_position > $1 ORDER BY first_position LIMIT 1))`
