package pgstore

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// pipeline sends statements in one round trip and one implicit transaction.
//
// The statements are either prepared or unnamed. A prepared statement reuses its plan, which halves the time of a small
// read, but it locks every table partition from its bound on; see [Store.bound]. An unnamed statement is planned with
// its parameter values, so it locks only the partitions that it needs. That suits a reader that is far behind.
type pipeline struct {
	statements []statement
	replan     bool // always send unnamed statements
}

type statement struct {
	sql  string
	args []any // of type int64, int, string or []string
	read func(pgx.Rows) error
}

func newPipeline() *pipeline { return &pipeline{} }

// newReadPipeline returns a pipeline that has the store's planner settings, even behind a pooler.
func (s *Store) newReadPipeline() *pipeline {
	p := newPipeline()
	if s.cfg.TransactionPooler {
		p.add(s.sql.applySettings, nil)
	}
	return p
}

// add queues a statement. read may be nil.
func (p *pipeline) add(sql string, read func(pgx.Rows) error, args ...any) {
	if read == nil {
		read = func(rows pgx.Rows) error {
			rows.Close()
			return rows.Err()
		}
	}
	p.statements = append(p.statements, statement{sql, args, read})
}

// bound returns sql for a read of p whose arguments exclude the positions below lowest; see [eventlog.Bound]. If many
// table partitions follow that position, p is sent unnamed instead.
func (s *Store) bound(p *pipeline, sql string, lowest int64) string {
	p.replan = p.replan || !s.sql.bounds.Near(lowest)
	return s.sql.bounds.From(sql, lowest)
}

// prepares reports whether p is sent as prepared statements.
func (s *Store) prepares(p *pipeline) bool { return !p.replan && s.keepsPlans }

// run sends p on one of the store's connections, reads every result and returns the first error.
func (s *Store) run(ctx context.Context, p *pipeline) error {
	if s.cfg.TransactionPooler && !s.prepares(p) { // the pool isolates a prepared batch
		isolated := &pipeline{replan: true}
		isolated.add(pgsql.ReadCommittedSQL, nil)
		isolated.statements = append(isolated.statements, p.statements...)
		p = isolated
	}
	err := s.runOnce(ctx, p)
	if s.resetOnStalePlan(err) {
		err = s.runOnce(ctx, p)
	}
	return session.MarkOutage(eventlog.ExplainMissing(err))
}

func (s *Store) runOnce(ctx context.Context, p *pipeline) error {
	if !s.prepares(p) {
		return s.pool.withConn(ctx, func(conn *pgx.Conn) error { return p.sendUnnamed(ctx, conn) })
	}
	b := &pgx.Batch{}
	for _, st := range p.statements {
		b.Queue(st.sql, st.args...).Query(st.read)
	}
	return s.pool.SendBatch(ctx, b).Close()
}

func (p *pipeline) sendUnnamed(ctx context.Context, conn *pgx.Conn) (err error) {
	batch := &pgconn.Batch{}
	for _, st := range p.statements {
		values, oids, err := pgsql.EncodeArgs(conn.TypeMap(), st.args)
		if err != nil {
			return err
		}
		batch.ExecParams(st.sql, values, oids, nil, []int16{pgtype.BinaryFormatCode})
	}
	results := conn.PgConn().ExecBatch(ctx, batch)
	defer func() {
		if closeErr := results.Close(); err == nil {
			err = closeErr
		}
	}()
	for _, st := range p.statements {
		if !results.NextResult() {
			return results.Close()
		}
		rows := pgx.RowsFromResultReader(conn.TypeMap(), results.ResultReader())
		err := st.read(rows)
		rows.Close()
		if err := errors.Join(err, rows.Err()); err != nil {
			return err
		}
	}
	return nil
}

// addRead queues a read of the positions in (after, upTo] between two runs of check, which fails if a table partition
// is missing there. A partition can be detached just before the read, or attached just after it.
func (p *pipeline) addRead(check string, after, upTo int64, sql string, read func(pgx.Rows) error, args ...any) {
	p.add(check, nil, after, upTo)
	p.add(sql, read, args...)
	p.add(check, nil, after, upTo)
}
