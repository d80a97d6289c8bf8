package keyed

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/groupcommit"
	"github.com/daybook-go/daybook/internal/messaging/messagesql"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// groupThreshold is the number of concurrent calls up to which each has its own transaction.
	groupThreshold = 2
	// groupWorkers is the number of groups that commit at once.
	groupWorkers = 2
	// groupAcquireTimeout is how long a group waits for a connection before its members go on alone.
	groupAcquireTimeout = 5 * time.Second
	// weightBytes is the size for which a command counts as one more member of a group.
	weightBytes = 32 << 10
	// maxMemberWeight keeps large commands from delaying small ones.
	maxMemberWeight = groupcommit.Capacity / 8

	// noRange is the error code of a write that has no valid log position, such as the first one after a failover.
	noRange = "23514"
)

// Operation holds the columns of a new operation that its message does not have.
type Operation struct {
	Scope    string
	Request  []byte
	Deadline *time.Time
}

// Writer commits commands together with their operations. It is safe for concurrent use, and has no goroutine while it
// is idle.
type Writer struct {
	pool   *pgxpool.Pool
	schema string
	sql    string
	wake   func()
	group  *groupcommit.Queue[*entry] // nil if calls cannot share a connection
	// synchronous is set if the server had synchronous standbys at the latest write.
	synchronous atomic.Bool
}

// entry is a command on its way to the database.
type entry struct {
	operation Operation
	message   messagesql.Row
	added     bool // false if the operation existed
}

// NewWriter returns a Writer that calls wake, unless it is nil, after each commit of new commands.
func NewWriter(pool *pgxpool.Pool, schema string, wake func(), hookIgnoresCaller bool) *Writer {
	w := &Writer{pool: pool, schema: schema, sql: pgsql.Expand(writeSQL, schema), wake: wake}
	if hookIgnoresCaller || pgsql.PrepareHook(pool.Config()) == nil { // another hook expects the context of a single caller
		w.group = &groupcommit.Queue[*entry]{Threshold: groupThreshold, Workers: groupWorkers, Commit: w.commitGroup}
	}
	return w
}

// Add commits a command and its operation, which gets the ID and the type of the message. If that ID has an operation
// already, Add stores nothing, and reports false once the synchronous standbys have that operation.
func (w *Writer) Add(ctx context.Context, o Operation, message messagesql.Row) (added bool, err error) {
	e := &entry{operation: o, message: message}
	alone := func() error { return w.commitAlone(ctx, e) }
	weight := 1 + message.Size()/weightBytes
	if w.group == nil || weight > maxMemberWeight {
		err = alone()
	} else {
		id := binary.BigEndian.Uint64(message.ID[:8]) ^ binary.BigEndian.Uint64(message.ID[8:])
		err = w.group.Do(ctx, []uint64{id}, weight, e.detach, alone)
	}
	if err != nil { // a group may still write to e
		return false, err
	}
	return e.added, nil
}

// Waiting returns the number of calls that wait for a group.
func (w *Writer) Waiting() int {
	if w.group == nil {
		return 0
	}
	return w.group.Waiting()
}

// detach copies the caller's buffer, because a group outlives a cancelled caller.
func (e *entry) detach() *entry {
	e.message.Data = bytes.Clone(e.message.Data)
	return e
}

// commitGroup handles only success. After a refusal or a wait for a lock, each member goes on alone, and so gets its own
// result.
func (w *Writer) commitGroup(take func() (context.Context, []*entry)) (committed []bool, _ error) {
	acquiring, cancel := context.WithTimeout(context.Background(), groupAcquireTimeout)
	defer cancel()
	conn, err := w.pool.Acquire(acquiring)
	ctx, entries := take()
	if err != nil {
		return nil, nil
	}
	defer conn.Release()
	if len(entries) == 0 {
		return nil, nil
	}
	err = w.commit(ctx, conn.Conn(), entries, false)
	if err == nil {
		return slices.Repeat([]bool{true}, len(entries)), nil
	}
	if errors.Is(err, eventstore.ErrUnconfirmed) {
		return nil, err
	}
	return nil, nil
}

// commitAlone reports a missing log position as an outage, because a running store repairs it.
func (w *Writer) commitAlone(ctx context.Context, e *entry) error {
	err := w.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		err := w.commit(ctx, conn.Conn(), []*entry{e}, false)
		if pgsql.Is(err, pgsql.LockNotAvailable) {
			return w.commit(ctx, conn.Conn(), []*entry{e}, true)
		}
		return err
	})
	if pgsql.Is(err, noRange) {
		return fmt.Errorf("%w: %w: %w", eventstore.ErrUnavailable, sentinel.ErrNoRange, err)
	}
	pgsql.ResetIfReadOnly(w.pool, err)
	return err
}

// commit stores entries in one transaction. Unless it is patient, it fails after a short wait for a lock.
//
// The commit goes out with the insert, except in two cases. A patient caller may give up during its wait, and must then
// store nothing. With synchronous standbys, only [pgsql.CommitConn] notices a cancelled wait for them.
func (w *Writer) commit(ctx context.Context, conn *pgx.Conn, entries []*entry, patient bool) error {
	atOnce := !patient && !w.synchronous.Load()
	var added []string
	var synchronous bool
	b := &pgx.Batch{}
	b.Queue(beginSQL)
	if patient {
		b.Queue(settingsSQL)
	} else {
		b.Queue(settingsSQL + briefLockWaitSQL)
	}
	b.Queue(w.sql, writeArgs(entries, atOnce)...).QueryRow(func(row pgx.Row) error { return row.Scan(&added, &synchronous) })
	if atOnce {
		b.Queue("COMMIT")
	}
	if err := conn.SendBatch(ctx, b).Close(); err != nil {
		rollBack(ctx, conn)
		if atOnce {
			err = pgsql.MarkUnconfirmed(err)
		}
		return messagesql.Explain(w.schema, err)
	}
	w.synchronous.Store(synchronous)
	if atOnce && synchronous { // the statement has stored nothing
		return w.commit(ctx, conn, entries, patient)
	}
	if !atOnce {
		if err := confirm(ctx, conn, synchronous && len(added) == 0); err != nil {
			rollBack(ctx, conn)
			return err
		}
	}
	for _, e := range entries {
		e.added = slices.Contains(added, e.message.ID.String())
	}
	if len(added) > 0 && w.wake != nil {
		w.wake()
	}
	return nil
}

// confirm commits the transaction of conn. A transaction of duplicates has written nothing, so its commit would not wait
// for the standbys by itself.
func confirm(ctx context.Context, conn *pgx.Conn, onlyDuplicates bool) error {
	if onlyDuplicates {
		if err := pgsql.AwaitStandbys(ctx, conn); err != nil {
			return err
		}
	}
	return pgsql.CommitConn(ctx, conn)
}

func rollBack(ctx context.Context, conn *pgx.Conn) {
	if !conn.IsClosed() && conn.PgConn().TxStatus() != 'I' {
		_, _ = conn.Exec(ctx, "ROLLBACK") // the pool closes a connection that is still in a transaction
	}
}

func writeArgs(entries []*entry, atOnce bool) []any {
	messages := make([]messagesql.Row, len(entries))
	scopes := make([]string, len(entries))
	requests := make([][]byte, len(entries))
	deadlines := make([]*time.Time, len(entries))
	for i, e := range entries {
		messages[i] = e.message
		scopes[i] = e.operation.Scope
		requests[i] = e.operation.Request
		deadlines[i] = e.operation.Deadline
	}
	return append(messagesql.Args(messages), scopes, requests, deadlines, atOnce)
}

const (
	beginSQL    = `BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE`
	settingsSQL = `SELECT set_config('idle_in_transaction_session_timeout', '10s', true), ` + pgsql.GenericPlansSQL
	// briefLockWaitSQL limits how long an ID that another transaction has locked holds up the rest of a group.
	briefLockWaitSQL = `, set_config('lock_timeout', '20ms', true)`
)

// writeSQL returns the IDs that were new, and whether the server has synchronous standbys. If it has, and $21 says that the
// commit is already sent, the statement stores nothing.
//
// The messages are inserted last, because the main query does not read sent. A wait for an ID therefore never holds back
// the safe head of the log.
var writeSQL = `
WITH ` + messagesql.SafeSQL + `,
added AS (
  INSERT INTO {schema}.operations (id, scope, type, request, deadline)
  SELECT o.id::uuid, o.scope, o.type, o.request, o.deadline
    FROM unnest($3::text[], $4::text[], $18::text[], $19::bytea[], $20::timestamptz[]) AS o(id, type, scope, request, deadline)
   WHERE NOT ($21::boolean AND ` + pgsql.HasStandbysSQL + `)
      ON CONFLICT (id) DO NOTHING
  RETURNING id::text),
sent AS (` + messagesql.InsertSQL(` AND u.id = ANY (ARRAY(SELECT a.id FROM added a))`) + `)
SELECT ARRAY(SELECT a.id FROM added a), ` + pgsql.HasStandbysSQL
