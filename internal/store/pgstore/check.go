package pgstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Check implements [postgres.Store.Check].
func (s *Store) Check(ctx context.Context, limit int) ([]postgres.Defect, error) {
	defects, err := findDefects(ctx, s.pool.maintenance(ctx), s.cfg.Schema, s.partitions, limit)
	if err != nil {
		return defects, fmt.Errorf("postgres: check: %w", err)
	}
	return defects, nil
}

// findDefects returns at most limit defects. After an error, it also returns those that earlier checks found.
func findDefects(ctx context.Context, db pgsql.DB, schema string, partitions, limit int) ([]postgres.Defect, error) {
	err := eventlog.RequireAll(ctx, db, schema)
	if missing, ok := errors.AsType[*eventstore.HistoryError](err); ok {
		return []postgres.Defect{{Detail: missing.Reason + ": " + missing.Remedy}}, nil
	} else if err != nil {
		return nil, err
	}
	find := func(sql string, args ...any) ([]postgres.Defect, error) {
		rows, _ := db.Query(ctx, pgsql.Expand(sql, schema), args...) // CollectRows returns the error
		return pgx.CollectRows(rows, pgx.RowToStructByPos[postgres.Defect])
	}
	defects, err := find(checkStreamsSQL, partitions, limit)
	if err != nil || len(defects) >= limit {
		return defects, err
	}
	for _, sql := range []string{checkOutboxSQL, checkSequencesSQL} {
		more, err := find(sql, limit-len(defects))
		if err != nil {
			return defects, err
		}
		defects = append(defects, more...)
	}
	return defects, nil
}

const checkSequencesSQL = `
SELECT '', format('sequence %s is behind its rows, which reach %s: run "daybook epoch keep"', x.sequence, x.used)
  FROM (SELECT '{schema}.log_position' AS sequence, t.used FROM {schema}.sequence_target() AS t(used) WHERE t.used IS NOT NULL
        UNION ALL SELECT i.sequence, i.used FROM {schema}.lagging_identities() i) x
 LIMIT $1`

const checkOutboxSQL = `
SELECT o.stream_id, format('the outbox row of topic %s at %s names versions %s to %s, which do not lie there', o.topic, o.first_position, o.from_version, o.to_version)
  FROM {schema}.outbox o, LATERAL (
    SELECT count(*) AS n, min(e.position) AS first, max(e.position) AS last, bool_and(e.partition = o.partition) AS placed FROM {schema}.events e
     WHERE e.stream_id = o.stream_id AND e.version BETWEEN o.from_version AND o.to_version
       AND e.position BETWEEN o.first_position AND o.last_position) x
 WHERE o.stream_id IS NOT NULL
   AND (x.n <> o.to_version - o.from_version + 1 OR x.first <> o.first_position OR x.last <> o.last_position OR NOT x.placed)
 ORDER BY o.first_position, o.topic LIMIT $1`

const checkStreamsSQL = `
SELECT d.stream_id, d.detail
  FROM (SELECT coalesce(e.stream_id, h.stream_id) AS stream_id,
               CASE WHEN h.stream_id IS NULL THEN 'has events but no head'
                    WHEN e.stream_id IS NULL AND h.closed AND {schema}.is_deleted(h.stream_id) THEN NULL
                    WHEN coalesce(e.top, 0) <> h.version THEN format('head is at version %s, last event at %s', h.version, coalesce(e.top, 0))
                    WHEN e.n <> e.top - e.bottom + 1 THEN format('%s events between versions %s and %s', e.n, e.bottom, e.top)
                    WHEN e.bottom > 1 THEN format('the first event has version %s', e.bottom)
                    WHEN NOT e.ordered THEN 'versions do not rise with positions'
                    WHEN NOT e.placed OR e.partition <> h.partition THEN 'events are not in the partition of their key'
               END AS detail
          FROM (SELECT x.stream_id, count(*) AS n, min(x.version) AS bottom, max(x.version) AS top, min(x.partition) AS partition,
                       bool_and(x.previous IS NULL OR x.previous = x.version - 1) AS ordered,
                       bool_and(x.partition = {schema}.partition_of(CASE x.partition_key WHEN '' THEN x.stream_id ELSE x.partition_key END, $1::int)) AS placed
                  FROM (SELECT v.*, lag(v.version) OVER (PARTITION BY v.stream_id ORDER BY v.position) AS previous FROM {schema}.events v) x
                 GROUP BY x.stream_id) e
          FULL JOIN {schema}.streams h USING (stream_id)) d
 WHERE d.detail IS NOT NULL
 ORDER BY d.stream_id LIMIT $2`
