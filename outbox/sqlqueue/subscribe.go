package sqlqueue

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	pollInterval = 50 * time.Millisecond
	// batchTime bounds the acknowledged work that a crash repeats.
	batchTime = 5 * time.Second
	// lockTime is how long a group member excludes the others, and holds a connection, while it waits for an
	// acknowledgement. A later acknowledgement still counts.
	lockTime = 30 * time.Second
)

// errMoved ends a subscription, so that the next Subscribe renumbers the tables or reports that it cannot.
var errMoved = errors.New("the tables have moved to another cluster")

// position identifies a message in the order of its topic.
type position struct {
	transaction string
	offset      int64
}

type row struct {
	position
	uuid              string
	payload, metadata []byte
}

// subscription polls one topic. It replaces the subscriber of watermill-sql v4.1.2, which has three faults. It stops at
// a row with unexpected metadata. It never gets past a message that takes over 30 s. And it holds a transaction ID
// while it waits for an acknowledgement, which hides new messages from all subscribers of the server.
type subscription struct {
	driver *driver
	name   string
	group  string
	at     position // without a group

	silence *time.Timer // reports a poll that hangs; it is stopped while the subscriber has a message
}

func (d *driver) Subscribe(ctx context.Context, r broker.Request) (broker.Receiver, error) {
	topic, durable := r.Topic, r.Durable
	d.known.Delete(topic) // the tables may have been dropped
	name, err := d.ensureTables(ctx, topic)
	if err != nil {
		return nil, err
	}
	losses, err := d.checkTables(ctx, name)
	if err == nil && durable != nil {
		err = broker.RefusalWithOptOut(losses)
	}
	if err != nil {
		return nil, err
	}
	s := &subscription{driver: d, name: name}
	start, poll := s.findEnd, s.pollNew
	if durable != nil {
		s.group, start, poll = *durable, s.join, s.pollInGroup
	}
	if err := start(ctx); err != nil {
		return nil, err
	}
	report := brokerstatus.Reporter(ctx)
	return func(out chan<- *message.Message) {
		s.silence = time.AfterFunc(broker.Silence, func() { report(broker.ErrSilent) })
		defer s.silence.Stop()
		for ctx.Err() == nil {
			s.silence.Reset(broker.Silence)
			delivered, err := poll(ctx, out)
			switch report(err); {
			case errors.Is(err, errMoved), errors.Is(err, pgx.ErrNoRows), pgsql.IsMissing(err), pgsql.Is(err, pgsql.InsufficientPrivilege, "28000", "28P01"):
				return // retrying fixes none of these; the next Subscribe does, or returns the error
			case err != nil:
				backoff.Sleep(ctx, 5*pollInterval)
			case !delivered:
				backoff.Sleep(ctx, pollInterval)
			}
		}
	}, nil
}

func (s *subscription) sql(text string) string { return expand(text, s.name) }

func (s *subscription) findEnd(ctx context.Context) error {
	const query = `SELECT pg_snapshot_xmax(pg_current_snapshot())::text FROM (SELECT count(*) FROM {messages} WHERE false) rights`
	return s.driver.pool.QueryRow(ctx, s.sql(query)).Scan(&s.at.transaction)
}

func (s *subscription) pollNew(ctx context.Context, out chan<- *message.Message) (bool, error) {
	var moved bool
	err := s.driver.readers.QueryRow(ctx, s.sql(`SELECT $1::text::xid8 > pg_snapshot_xmax(pg_current_snapshot()) OR `+movedMessagesSQL), s.at.transaction).Scan(&moved)
	if err != nil {
		return false, err
	} else if moved {
		return false, errMoved
	}
	rows, err := s.read(ctx, s.driver.readers, s.at)
	s.at = s.deliver(ctx, out, s.at, rows, s.driver.readers.Begin)
	return len(rows) > 0, err
}

// join adds the group if it is missing, and checks the user's permissions.
func (s *subscription) join(ctx context.Context) error {
	pool := s.driver.pool
	_, _, err := s.checkpoint(ctx, pool)
	if errors.Is(err, pgx.ErrNoRows) {
		_, err = pgsql.ReadCommitted(pool).Exec(ctx, s.sql(joinSQL), s.group)
	}
	if err == nil {
		_, err = pool.Exec(ctx, s.sql(`UPDATE {offsets} SET offset_acked = 0, last_processed_transaction_id = '0' WHERE false`))
	}
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return fmt.Errorf("%s: %w", s.sql("grant SELECT on {messages}, and SELECT, INSERT and UPDATE on {offsets}"), err)
	}
	return err
}

// checkpoint returns the group's position, and whether a message follows it.
func (s *subscription) checkpoint(ctx context.Context, db pgsql.DB) (at position, more bool, err error) {
	var moved bool
	if err = db.QueryRow(ctx, s.sql(checkpointSQL), s.group).Scan(&at.transaction, &at.offset, &more, &moved); err == nil && moved {
		err = errMoved
	}
	return at, more, err
}

// pollInGroup delivers one batch. Its transaction holds an advisory lock, but no transaction ID or snapshot.
func (s *subscription) pollInGroup(ctx context.Context, out chan<- *message.Message) (bool, error) {
	pool := s.driver.readers
	if _, more, err := s.checkpoint(ctx, pool); err != nil || !more {
		return false, err
	}
	tx, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return false, err
	}
	// finishing outlives ctx, so that a subscription that ends stores its acknowledgements.
	finishing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer broker.CancelAfterGrace(ctx, finishing, leaveTimeout, cancel)()
	defer tx.Rollback(finishing)

	var locked bool
	if err := tx.QueryRow(ctx, lockGroupSQL, s.sql("{offsets}"), s.group, (2*lockTime).Milliseconds()).Scan(&locked, nil); err != nil || !locked {
		return false, err
	}
	from, _, err := s.checkpoint(ctx, tx)
	if err != nil {
		return false, err
	}
	rows, err := s.read(ctx, tx, from)
	if err != nil {
		return false, err
	}
	// The portal of the last query holds its snapshot until the next statement.
	if _, err := tx.Exec(ctx, "SELECT"); err != nil {
		return false, err
	}
	unlocked := make(chan struct{})
	unlock := time.AfterFunc(lockTime, func() {
		defer close(unlocked)
		_ = tx.Rollback(finishing) // closes the connection if it fails
	})
	var shared bool // a handler uses tx, so its writes commit with the position or not at all
	to := s.deliver(ctx, out, from, rows, func(ctx context.Context) (pgx.Tx, error) {
		if shared = shared || unlock.Stop(); !shared {
			return nil, errUnlocked
		}
		return tx.Begin(ctx)
	})
	if shared {
		stored, err := tx.Exec(finishing, s.sql(storeSQL), s.group, from.transaction, from.offset, to.transaction, to.offset)
		if err != nil || stored.RowsAffected() == 0 {
			return false, err
		}
		return to != from, tx.Commit(finishing)
	}
	store := func(db pgsql.DB) error {
		_, err := pgsql.ReadCommitted(db).Exec(finishing, s.sql(storeSQL), s.group, from.transaction, from.offset, to.transaction, to.offset)
		return err
	}
	if !unlock.Stop() {
		<-unlocked
	} else if to == from || store(tx) == nil && tx.Commit(finishing) == nil {
		return to != from, nil
	}
	_ = tx.Rollback(finishing) // returns the connection, which may be the pool's only one
	return true, store(pool)
}

func (s *subscription) read(ctx context.Context, db pgsql.DB, after position) ([]row, error) {
	rows, _ := db.Query(ctx, s.sql(readSQL), after.transaction, after.offset)
	return pgx.CollectRows(rows, func(found pgx.CollectableRow) (r row, err error) {
		err = found.Scan(&r.transaction, &r.offset, &r.uuid, &r.payload, &r.metadata)
		return r, err
	})
}

// deliver repeats each row until it is acknowledged, and returns the position of the last acknowledged row. Once a
// handler has asked for a transaction, a failure ends the batch instead, so that the earlier work commits.
func (s *subscription) deliver(ctx context.Context, out chan<- *message.Message, at position, rows []row, begin beginFunc) position {
	s.silence.Stop()
	defer s.silence.Reset(broker.Silence)
	began, transactional := time.Now(), false
	for _, r := range rows {
		for {
			d := &delivery{Context: ctx, begin: begin}
			done, asked := d.finish(broker.Deliver(d, out, r.message()))
			if transactional = transactional || asked; done {
				break
			}
			if !backoff.Sleep(ctx, broker.RedeliveryDelay) || transactional {
				return at
			}
		}
		if at = r.position; ctx.Err() != nil || time.Since(began) > batchTime {
			break
		}
	}
	return at
}

// message converts the row. Metadata that is not a JSON object of strings becomes the value of the header "metadata".
func (r row) message() *message.Message {
	msg := message.NewMessage(r.uuid, r.payload)
	var headers message.Metadata
	if r.metadata != nil && json.Unmarshal(r.metadata, &headers) != nil {
		msg.Metadata["metadata"] = string(r.metadata)
	} else if headers != nil {
		msg.Metadata = headers
	}
	return msg
}

const (
	joinSQL = `INSERT INTO {offsets} (consumer_group, offset_acked, last_processed_transaction_id) VALUES ($1, 0, '0') ON CONFLICT DO NOTHING`

	// Messages are delivered only below the oldest running transaction, which could still add one before the position.
	completeSQL = `m.transaction_id < pg_snapshot_xmin(pg_current_snapshot())`

	checkpointSQL = `
SELECT o.last_processed_transaction_id::text, coalesce(o.offset_acked, 0),
       (SELECT m."offset" FROM {messages} m
         WHERE (m.transaction_id, m."offset") > (o.last_processed_transaction_id, coalesce(o.offset_acked, 0)) AND ` + completeSQL + `
         ORDER BY m.transaction_id, m."offset" LIMIT 1) IS NOT NULL,
       ` + movedOffsetSQL + ` OR ` + movedMessagesSQL + `
  FROM {offsets} o WHERE o.consumer_group = $1`

	// The timeout releases the lock of a process that is frozen.
	lockGroupSQL = `
SELECT pg_try_advisory_xact_lock($1::text::regclass::oid::int, hashtext($2)), set_config('idle_in_transaction_session_timeout', $3::bigint::text, true)`

	readSQL = `
SELECT m.transaction_id::text, m."offset", m.uuid, m.payload, m.metadata FROM {messages} m
 WHERE (m.transaction_id, m."offset") > ($1::text::xid8, $2::bigint) AND ` + completeSQL + `
 ORDER BY m.transaction_id, m."offset" LIMIT 100`

	// storeSQL changes nothing if another member, or renumbering, has moved the position since it was read.
	storeSQL = `
UPDATE {offsets} SET last_processed_transaction_id = $4::text::xid8, offset_acked = $5
 WHERE consumer_group = $1 AND last_processed_transaction_id = $2::text::xid8 AND coalesce(offset_acked, 0) = $3`
)
