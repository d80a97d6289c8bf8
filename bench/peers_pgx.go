package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
)

const notedType = "notebook.noted"

// pgxPeer is a hand-written event store: one table, and one prepared INSERT per append without BEGIN. The unique index
// detects conflicts. A load selects only the columns that the fold needs.
type pgxPeer struct {
	pool    *pgxpool.Pool
	data    []byte         // for appends
	text    []byte         // for commands
	inserts map[int]string // the measured statements, by number of events
}

func openPgxPeer(ctx context.Context, pool *pgxpool.Pool) (*pgxPeer, error) {
	data, err := eventstore.Msgpack.Marshal(noted{payload})
	if err != nil {
		return nil, err
	}
	if _, err := pool.Exec(ctx, pgxTableSQL); err != nil {
		return nil, err
	}
	cfg := pool.Config()
	cfg.MaxConns = peerConns
	own, err := pgxpool.NewWithConfig(ctx, cfg)
	return &pgxPeer{own, data, payload, map[int]string{1: pgxInsertSQL(1), eventsPerAppend: pgxInsertSQL(eventsPerAppend)}}, err
}

func (p *pgxPeer) append(ctx context.Context, id uuid.UUID, version, n int) error {
	return p.insert(ctx, id, version, n, p.data)
}

func (p *pgxPeer) insert(ctx context.Context, id uuid.UUID, version, n int, data []byte) error {
	sql, ok := p.inserts[n]
	if !ok {
		sql = pgxInsertSQL(n)
	}
	_, err := p.pool.Exec(ctx, sql, pgxInsertArgs(id, version, n, data)...)
	return err
}

func pgxInsertArgs(id uuid.UUID, version, n int, data []byte) []any {
	args := append(make([]any, 0, 5+4*n), "notebook-"+id.String(), sample.Tenant, sample.CorrelationID, sample.CausationID, sample.Actor)
	for i := range n {
		eventID := uuid.Must(uuid.NewV7())
		args = append(args, int64(version+i+1), pgtype.UUID{Bytes: eventID, Valid: true}, notedType, data)
	}
	return args
}

func (p *pgxPeer) fold(ctx context.Context, id uuid.UUID) (state, version int, err error) {
	var (
		name string
		data []byte
	)
	rows, _ := p.pool.Query(ctx, pgxLoadSQL, "notebook-"+id.String())
	_, err = pgx.ForEachRow(rows, []any{&version, &name, &data}, func() error {
		if name != notedType {
			return fmt.Errorf("unknown event type %q", name)
		}
		var event noted
		if err := eventstore.Msgpack.Unmarshal(data, &event); err != nil {
			return err
		}
		state = notebook.Fold(state, event)
		return nil
	})
	return state, version, err
}

func (p *pgxPeer) load(ctx context.Context, id uuid.UUID) (int, error) {
	state, _, err := p.fold(ctx, id)
	return state, err
}

func (p *pgxPeer) command(ctx context.Context, id uuid.UUID) error {
	_, version, err := p.fold(ctx, id)
	if err != nil {
		return err
	}
	data, err := eventstore.Msgpack.Marshal(noted{p.text})
	if err != nil {
		return err
	}
	return p.insert(ctx, id, version, 1, data)
}

// commandThenRead upserts a count in the round trip and transaction of the command's insert, and then reads it.
func (p *pgxPeer) commandThenRead(ctx context.Context, id uuid.UUID) error {
	state, version, err := p.fold(ctx, id)
	if err != nil {
		return err
	}
	data, err := eventstore.Msgpack.Marshal(noted{p.text})
	if err != nil {
		return err
	}
	var batch pgx.Batch
	batch.Queue(p.inserts[1], pgxInsertArgs(id, version, 1, data)...)
	batch.Queue("INSERT INTO flat_counts VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET count = excluded.count", id.String(), state+1)
	if err := p.pool.SendBatch(ctx, &batch).Close(); err != nil {
		return err
	}
	var count int
	err = p.pool.QueryRow(ctx, "SELECT count FROM flat_counts WHERE id = $1", id.String()).Scan(&count)
	if err == nil && count != version+1 {
		err = fmt.Errorf("flat_counts has %d, want %d", count, version+1)
	}
	return err
}

func pgxInsertSQL(events int) string {
	rows := make([]string, events)
	for i := range rows {
		n := 6 + 4*i
		rows[i] = fmt.Sprintf("($1, $2, $3, $4, $5, $%d, $%d, $%d, $%d)", n, n+1, n+2, n+3)
	}
	return "INSERT INTO flat_events (stream_id, tenant, correlation_id, causation_id, actor, version, id, type, data) VALUES " + strings.Join(rows, ", ")
}

const pgxLoadSQL = `SELECT version, type, data FROM flat_events WHERE stream_id = $1 ORDER BY version`

const pgxTableSQL = `
CREATE TABLE flat_events (
  position bigserial PRIMARY KEY, version bigint NOT NULL, recorded_at timestamptz NOT NULL DEFAULT now(), id uuid NOT NULL,
  stream_id text COLLATE "C" NOT NULL, type text NOT NULL, tenant text NOT NULL, correlation_id text NOT NULL,
  causation_id text NOT NULL, actor text NOT NULL, data bytea NOT NULL, UNIQUE (stream_id, version));
CREATE TABLE flat_counts (id text COLLATE "C" PRIMARY KEY, count bigint NOT NULL)`
