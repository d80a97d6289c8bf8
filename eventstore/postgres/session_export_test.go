package postgres

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// WakeUps returns how often readers have been woken.
func (s *Store) WakeUps() uint64 { return s.wake.now() }

// QueryEachWay returns the value of sql through QueryRow, Query, a batch and a pipeline.
func (s *Store) QueryEachWay(ctx context.Context, sql string) (got [4]string, err error) {
	into := func(i int) func(pgx.Rows) error {
		return func(rows pgx.Rows) (err error) {
			got[i], err = pgx.CollectExactlyOneRow(rows, pgx.RowTo[string])
			return err
		}
	}
	b, p := &pgx.Batch{}, newPipeline()
	b.Queue(sql).Query(into(2))
	p.add(sql, into(3))
	rows, _ := s.pool.Query(ctx, sql)
	err = errors.Join(into(1)(rows), s.pool.QueryRow(ctx, sql).Scan(&got[0]), s.pool.SendBatch(ctx, b).Close(), s.run(ctx, p))
	return got, err
}
