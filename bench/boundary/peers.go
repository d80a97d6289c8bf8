package boundary

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	peerConns   = 16 // the default of daybook.Config.MaxConns
	maxAttempts = 1000
)

// peer makes decisions with pgx, on a copy of the App's tables and indexes without triggers or table partitions. It
// prepares its statements, and an attempt takes two round trips.
type peer struct {
	tables
	school             *school
	read, insert, lock string
}

func (c *contest) openPeer(ctx context.Context, schema string, s *school) (*peer, error) {
	cfg := c.pool.Config()
	cfg.MaxConns = peerConns
	cfg.ConnConfig.RuntimeParams["plan_cache_mode"] = "force_generic_plan"
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	p := &peer{
		tables: tables{pool: pool, schema: schema, seeded: s.seeded}, school: s,
		read: pgsql.Expand(peerReadSQL, schema), insert: pgsql.Expand(peerInsertSQL, schema), lock: pgsql.Expand(peerLockSQL, schema),
	}
	c.closers, c.checks = append(c.closers, pool.Close), append(c.checks, func() error { return p.check(ctx) })
	if err := p.exec(ctx, strings.ReplaceAll(peerTablesSQL, "{source}", s.schema)); err != nil {
		return nil, err
	}
	return p, p.exec(ctx, vacuumSQL)
}

// decideSerializable reads and writes in one transaction. After a serialization failure it waits up to 16 ms.
func (p *peer) decideSerializable(ctx context.Context, course int, student string) error {
	p.decisions.Add(1)
	for attempt := range maxAttempts {
		_, err := p.attempt(ctx, course, student, []string{"BEGIN ISOLATION LEVEL SERIALIZABLE"}, nil)
		if failure, ok := errors.AsType[*pgconn.PgError](err); !ok || failure.Code != "40001" {
			return err
		}
		time.Sleep(rand.N(time.Millisecond << min(attempt, 4)))
	}
	return fmt.Errorf("course %d: no success in %d attempts", course, maxAttempts)
}

// decideLocked first reads without the lock, so that it holds the lock for no round trip. If the course has changed
// since, it reads again under the lock.
func (p *peer) decideLocked(ctx context.Context, course int, student string) error {
	p.decisions.Add(1)
	lock := []string{"BEGIN", p.lock}
	stored, err := p.attempt(ctx, course, student, nil, lock)
	if err == nil && !stored {
		_, err = p.attempt(ctx, course, student, lock, nil)
	}
	return err
}

// attempt sends beforeRead together with the read, and beforeWrite together with the write and the commit. If the
// transaction begins after the read, the write checks that the course is unchanged.
func (p *peer) attempt(ctx context.Context, course int, student string, beforeRead, beforeWrite []string) (stored bool, err error) {
	p.attempts.Add(1)
	conn, err := p.pool.Acquire(ctx)
	if err != nil {
		return false, err
	}
	defer conn.Release()
	defer func() {
		if conn.Conn().PgConn().TxStatus() != 'I' {
			_, rollbackErr := conn.Exec(ctx, "ROLLBACK") // otherwise the pool would close the connection
			err = errors.Join(rollbackErr, err)
		}
	}()

	name, taken := strconv.Itoa(course), 0
	key, read := p.school.key("course", name), batchOf(beforeRead)
	read.Queue(p.read, key).Query(func(rows pgx.Rows) error {
		var data []byte
		_, err := pgx.ForEachRow(rows, []any{&data}, func() error {
			var event subscribed
			err := eventstore.Msgpack.Unmarshal(data, &event)
			taken = count(taken, event)
			return err
		})
		return err
	})
	if err := conn.SendBatch(ctx, read).Close(); err != nil {
		return false, err
	}
	data, err := eventstore.Msgpack.Marshal(subscribed{name, student})
	if err = errors.Join(err, checkRead(taken)); err != nil {
		return false, err
	}

	write := batchOf(beforeWrite)
	write.Queue(p.insert, "enrolment-"+student, [16]byte(uuid.Must(uuid.NewV7())), data, key, name, p.school.key("student", student), student,
		beforeRead == nil, taken).Exec(func(tag pgconn.CommandTag) error {
		stored = tag.RowsAffected() == 1
		return nil
	})
	write.Queue("COMMIT")
	err = conn.SendBatch(ctx, write).Close()
	return stored, err
}

func batchOf(statements []string) *pgx.Batch {
	b := new(pgx.Batch)
	for _, sql := range statements {
		b.Queue(sql)
	}
	return b
}

const peerLockSQL = `LOCK TABLE {schema}.event_tags IN EXCLUSIVE MODE`

const peerReadSQL = `
SELECT (SELECT e.data FROM {schema}.events e WHERE e.position = t.position)
  FROM {schema}.event_tags t WHERE t.key = $1 AND '` + subscribedType + `' = ANY (t.types) ORDER BY t.position`

// peerInsertSQL writes the rows of a decision. If $8 is true, it does so only if the course still has $9 events.
const peerInsertSQL = `
WITH head AS (
  INSERT INTO {schema}.streams (stream_id, version, partition)
  SELECT $1, 1, 0 WHERE CASE WHEN $8 THEN (SELECT count(*) FROM {schema}.event_tags WHERE key = $4) = $9 ELSE true END
  RETURNING stream_id),
event AS (
  INSERT INTO {schema}.events (position, version, id, partition, stream_id, type, data)
  SELECT nextval('{schema}.log_position'), 1, $2, 0, stream_id, '` + subscribedType + `', $3 FROM head
  RETURNING position, stream_id, type),
tags AS (
  INSERT INTO {schema}.event_tags (position, key, kind, name, value, subject, stream_id, types)
  SELECT position, t.key, 'tag', t.name, t.value, '', stream_id, ARRAY[type]
    FROM event, (VALUES ($4::bytea, 'course', $5::text), ($6, 'student', $7)) t(key, name, value))
INSERT INTO {schema}.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id)
SELECT position, position, 1, 1, 0, '` + topic + `', stream_id, stream_id FROM event`

const peerTablesSQL = `
CREATE SCHEMA {schema};
CREATE TABLE {schema}.streams (LIKE {source}.streams INCLUDING ALL);
CREATE TABLE {schema}.events (LIKE {source}.events INCLUDING ALL, UNIQUE (stream_id, version));
CREATE TABLE {schema}.event_tags (LIKE {source}.event_tags INCLUDING ALL);
CREATE TABLE {schema}.outbox (LIKE {source}.outbox INCLUDING ALL);
INSERT INTO {schema}.streams SELECT * FROM {source}.streams;
INSERT INTO {schema}.events SELECT * FROM {source}.events;
INSERT INTO {schema}.event_tags SELECT * FROM {source}.event_tags;
CREATE SEQUENCE {schema}.log_position;
SELECT setval('{schema}.log_position', max(position)) FROM {schema}.events`
