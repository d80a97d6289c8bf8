package mirror

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// The limits of a sender's waits for a lock.
const (
	briefWait = "20ms"  // while it holds marks
	usualWait = "200ms" // while it holds none
)

// write runs one statement, and scans its row. A lost commit only repeats a call, so it waits for no disk.
func (s *Sender) write(ctx context.Context, lockWait, sql string, args []any, into ...any) error {
	b := &pgx.Batch{}
	b.Queue(`SELECT set_config('lock_timeout', $1, true), set_config('synchronous_commit', 'off', true), `+
		pgsql.IndexScansSQL+", "+pgsql.LookupJoinsSQL, lockWait)
	b.Queue(s.sql(sql), append([]any{s.Name}, args...)...).QueryRow(func(row pgx.Row) error { return row.Scan(into...) })
	return pgsql.ReadCommitted(s.Pool.Work).SendBatch(ctx, b).Close()
}

// renew extends the lease of c, and reports whether it still has it.
func (s *Sender) renew(ctx context.Context, c *claim) (held bool, _ error) {
	tag, err := pgsql.ReadCommitted(s.Pool.Work).Exec(ctx, s.sql(`
UPDATE {schema}.mirror_marks SET leased_until = clock_timestamp() + make_interval(secs => $3) WHERE `+ownRowSQL+` AND revision = $2`),
		s.Name, c.revision, s.leaseTime().Seconds())
	return tag.RowsAffected() > 0, err
}

// finish records the result of a call, and ends its lease. It can be repeated after an error.
func (s *Sender) finish(ctx context.Context, c *claim, sent bool) error {
	var err error
	switch {
	case c.state == copying && sent:
		err = s.mark(ctx, c.withheld, c.copyBegan.Time)
	case c.state == copying:
		err = s.mark(ctx, slices.Concat(c.marks, c.withheld), c.copyBegan.Time)
	case sent || len(c.marks) == 1:
		err = s.settle(ctx, c, sent)
	}
	if err == nil && c.state == copying {
		err = s.passPage(ctx, c)
	}
	if err != nil && !pgsql.IsContention(err) { // after contention, the rows are sent again
		return err
	}
	var held bool
	err = s.write(ctx, usualWait, `
WITH released AS (
  UPDATE {schema}.mirror_marks SET leased_until = '-infinity', sent_at = CASE WHEN $3 AND $4 THEN clock_timestamp() ELSE sent_at END,
         failing_since = CASE WHEN NOT $3 THEN coalesce(failing_since, clock_timestamp()) WHEN NOT $4 THEN failing_since END
   WHERE `+ownRowSQL+` AND revision = $2 RETURNING 1)
SELECT EXISTS (TABLE released)`, []any{c.revision, sent, len(c.marks) > 0}, &held)
	if held || err != nil {
		return err
	}
	if err := s.mark(ctx, c.marks, c.readAt); err != nil {
		return err
	}
	s.Logger.Warn("projection: a mirror's call has outlasted its lease, and may have overwritten a later one; its rows are sent again",
		"mirror", s.Name, "remedy", "if a tenant has moved meanwhile, call Resend on its new shard")
	return nil
}

// passPage moves the copy beyond the rows of c, unless it has started again.
func (s *Sender) passPage(ctx context.Context, c *claim) error {
	return s.write(ctx, usualWait, `
WITH passed AS (
  UPDATE {schema}.mirror_marks SET stamp = DEFAULT, changed_at = CASE WHEN $4 THEN changed_at END, copied = CASE WHEN $4 THEN copied + $5 ELSE 0 END,
         key = CASE WHEN $4 THEN nullif($6, '')::jsonb END, tenant = CASE WHEN $4 THEN $7 ELSE '' END
   WHERE `+ownRowSQL+` AND revision = $2 AND stamp = $3)
SELECT`, []any{c.revision, c.copyStamp, c.full, c.size(), c.last.key, c.last.tenant})
}

// mark records that the target may lack the changes of some rows since a time.
func (s *Sender) mark(ctx context.Context, marks []mark, since time.Time) error {
	if len(marks) == 0 {
		return nil
	}
	var tenants, keys []string
	for _, m := range marks {
		tenants = append(tenants, m.tenant)
		keys = append(keys, m.key)
	}
	return s.write(ctx, briefWait, `
WITH marked AS (
  INSERT INTO {schema}.mirror_marks AS m (id, mirror, state, tenant, key, changed_at)
  SELECT {schema}.mirror_id(u.key::jsonb), $1, 'uncopied', u.tenant, u.key::jsonb, $4 FROM unnest($2::text[], $3::text[]) u(tenant, key)
   WHERE EXISTS (SELECT FROM {schema}.mirror_marks WHERE `+ownRowSQL+` FOR KEY SHARE)
     AND u.tenant NOT IN (SELECT name FROM {schema}.tenants WHERE state = 'left')
      ON CONFLICT (id, mirror) DO UPDATE SET stamp = excluded.stamp, changed_at = least(m.changed_at, excluded.changed_at))
SELECT`, []any{tenants, keys, since})
}

// maxSettleRounds limits how often one call waits for the writers of its rows.
const maxSettleRounds = 4

// settle records the result of a call in its marks. It first skips those that a writer holds. A key that changes all the
// time would then keep its age for ever, so each further round waits for one of them.
func (s *Sender) settle(ctx context.Context, c *claim, sent bool) error {
	var ids []string
	var stamps []int64
	for _, m := range c.marks {
		ids = append(ids, m.id)
		stamps = append(stamps, m.stamp)
	}
	for round := 0; round < maxSettleRounds && len(ids) > 0; round++ {
		var awaited *string
		if round > 0 {
			awaited = new(ids[rand.IntN(len(ids))]) // an open transaction may hold any one for long
		}
		if err := s.write(ctx, usualWait, settleSQL, []any{ids, stamps, awaited, sent, c.readAt}, &ids, &stamps); err != nil {
			return err
		}
	}
	return nil
}

// settleSQL returns the IDs and stamps of the marks that it has skipped. It locks mark $4 before all others.
const settleSQL = `
WITH given AS (SELECT id::uuid, stamp FROM unnest($2::text[], $3::bigint[]) u(id, stamp)),
awaited AS MATERIALIZED (SELECT FROM {schema}.mirror_marks WHERE id = $4::text::uuid AND mirror = $1 FOR UPDATE),
locked AS MATERIALIZED (
  SELECT g.id, m.stamp = g.stamp AS unchanged
    FROM given g, LATERAL (SELECT stamp FROM {schema}.mirror_marks WHERE id = g.id AND mirror = $1 FOR UPDATE SKIP LOCKED) m
   WHERE (SELECT count(*) FROM awaited) >= 0),
done AS (DELETE FROM {schema}.mirror_marks WHERE id = ANY (ARRAY(SELECT id FROM locked WHERE $5 AND unchanged)) AND mirror = $1),
outdated AS (
  UPDATE {schema}.mirror_marks SET state = 'changed', changed_at = $6, queued_at = $6
   WHERE id = ANY (ARRAY(SELECT id FROM locked WHERE $5 AND NOT unchanged)) AND mirror = $1),
refused AS (
  UPDATE {schema}.mirror_marks m SET queued_at = clock_timestamp(), state = CASE
           WHEN m.stamp <> ALL ($3) THEN 'failed'
           WHEN m.state = 'rejected' OR m.state = 'failed' AND m.queued_at < (SELECT sent_at FROM {schema}.mirror_marks WHERE ` + ownRowSQL + `) THEN 'rejected'
           ELSE 'failed' END
   WHERE id = ANY (ARRAY(SELECT id FROM locked WHERE NOT $5)) AND mirror = $1)
SELECT array_agg(id::text), array_agg(stamp) FROM given WHERE id NOT IN (SELECT id FROM locked)`
