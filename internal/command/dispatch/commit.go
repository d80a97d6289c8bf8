package dispatch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/outbox"
)

// commitPlan holds the writes of one commit: results, their replies, and changes to the table of waiting commands. It
// implements consumer.Plan.
type commitPlan struct {
	*Dispatcher
	finished []*entry // sorted by ID, which is the lock order
	replies  []*entry // the commands that this commit finishes and that need a reply
	failed   []*entry // the commands that this commit finishes as failed
	retrying []*entry // the commands that begin to wait after a failed attempt
	// changeTable, if set, adds the statements that need the lock of the table.
	changeTable func(*pgx.Batch)
}

// newCommitPlan returns the plan for finished entries. If a command was sent twice, it keeps the first result.
func newCommitPlan(d *Dispatcher, entries []*entry) *commitPlan {
	finished := slices.DeleteFunc(slices.Clone(entries), func(e *entry) bool { return e.recorded })
	slices.SortStableFunc(finished, func(x, y *entry) int { return bytes.Compare(x.command.ID[:], y.command.ID[:]) })
	return &commitPlan{Dispatcher: d, finished: slices.CompactFunc(finished, func(x, y *entry) bool { return x.command.ID == y.command.ID })}
}

// earliestStart returns when the plan's first command started, or latest if that is earlier.
func (p *commitPlan) earliestStart(latest time.Time) time.Time {
	for _, e := range p.finished {
		if !e.began.IsZero() && e.began.Before(latest) {
			latest = e.began
		}
	}
	return latest
}

// addWaiting adds the failed attempts of commands that begin to wait.
func (p *commitPlan) addWaiting(leaving []*entry) {
	p.retrying = slices.DeleteFunc(slices.Clone(leaving), func(e *entry) bool { return !e.tried || e.retry.failures == 0 })
}

// Load updates the operations.
func (p *commitPlan) Load(batch *pgx.Batch) {
	batch.Queue(indexPlansSQL)
	if len(p.retrying) > 0 {
		p.queueRetries(batch, p.retrying)
	}
	if len(p.finished) > 0 {
		p.cfg.probe(probeRan)
		batch.Queue(p.unlessDeleted(p.sql.finish, p.finished), finishArgs(p.finished)...).Query(p.collectFinished)
	}
}

// Apply keeps the failed commands, and queues the other writes on the batch that commits.
func (p *commitPlan) Apply(ctx context.Context, tx pgx.Tx, last *pgx.Batch) error {
	if err := p.keepFailed(ctx, tx); err != nil {
		return err
	}
	if p.changeTable != nil { // before the replies, which hold back the readers of the log
		p.table.Lock(last, p.clock.inTable())
		p.changeTable(last)
	}
	err := p.sendReplies(ctx, &pgsql.Committing{Tx: tx, Last: last})
	p.cfg.probe(probeReplied)
	return err
}

// Committed wakes the watchers of the operations, and the relay if there are replies.
func (p *commitPlan) Committed() {
	notifyWatchers(p.finished...)
	notifyWatchers(p.retrying...)
	if len(p.replies) > 0 {
		p.cfg.Wake()
	}
}

func notifyWatchers(entries ...*entry) {
	ids := make([]uuid.UUID, len(entries))
	for i, e := range entries {
		ids[i] = e.command.ID
	}
	watchers.Notify(ids)
}

// collectFinished sets p.replies and p.failed from the rows that finishSQL returns.
func (p *commitPlan) collectFinished(rows pgx.Rows) error {
	var id uuid.UUID
	p.replies, p.failed = nil, nil
	_, err := pgx.ForEachRow(rows, []any{&id}, func() error {
		i, found := slices.BinarySearchFunc(p.finished, id, func(e *entry, id uuid.UUID) int { return bytes.Compare(e.command.ID[:], id[:]) })
		if found && p.finished[i].command.ReplyTo != "" {
			p.replies = append(p.replies, p.finished[i])
		}
		if found && p.finished[i].result.state == bus.OperationFailed {
			p.failed = append(p.failed, p.finished[i])
		}
		return nil
	})
	return err
}

// sendReplies writes replies to the outbox. It logs and skips an invalid reply, which would otherwise block all later
// commands.
func (p *commitPlan) sendReplies(ctx context.Context, tx pgx.Tx) error {
	ctx = tenancy.AsBatch(ctx)
	var messages []outbox.Message
	for _, e := range p.replies {
		m, err := encodeReply(e)
		if err != nil {
			p.log.Error("dropping a command's reply because it is invalid", "id", e.command.ID, "error", err)
			continue
		}
		messages = append(messages, m)
	}
	err := outbox.Schema(p.schema).Enqueue(ctx, tx, messages...)
	if !errors.Is(err, eventstore.ErrInvalid) {
		return err
	}
	for _, m := range messages {
		if err := outbox.Schema(p.schema).Enqueue(ctx, tx, m); errors.Is(err, eventstore.ErrInvalid) {
			p.log.Error("dropping a command's reply because it is invalid", "id", m.Metadata.CausationID, "error", err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func finishArgs(finished []*entry) []any {
	n := len(finished)
	var ids, scopes, types, states, notes, codes, reasons, contentTypes, streams, tokens []string
	fractions, results, versions := make([]float32, n), make([][]byte, n), make([]int64, n)
	deadlines, accepted, ages := make([]*time.Time, n), make([]time.Time, n), make([]*float64, n)
	failures := make([]int32, n)
	for i, e := range finished {
		c, res := e.command, e.result
		fraction, note := e.progress.Last()
		if res.state == bus.OperationDone {
			fraction = 1
		}
		ids, scopes, types, states = append(ids, c.ID.String()), append(scopes, e.scope()), append(types, c.Type), append(states, string(res.state))
		notes, codes, reasons = append(notes, note), append(codes, res.code), append(reasons, res.reason)
		contentTypes, streams, tokens = append(contentTypes, res.contentType), append(streams, textOf(res.stream)), append(tokens, textOf(res.token))
		fractions[i], results[i], versions[i] = float32(fraction), append([]byte{}, res.value...), int64(res.version)
		deadlines[i] = wire.DeadlineOf(c)
		accepted[i] = e.event.RecordedAt
		failures[i] = int32(e.retry.failures)
		if res.state != bus.OperationExpired && !e.began.IsZero() {
			ages[i] = new(time.Since(e.began).Seconds())
		}
	}
	return []any{ids, scopes, types, states, fractions, notes, codes, reasons, contentTypes, results, streams, versions, tokens, deadlines, accepted, ages, failures}
}

// maxIdleInTx is how long a short transaction may be idle between two statements. A shorter lease lowers the limit.
const maxIdleInTx = 10 * time.Second

// shortTxOptions returns the options of a transaction that the server aborts after idleTimeout without a statement.
// This releases its locks if the process freezes or disappears.
func shortTxOptions(idleTimeout time.Duration) pgx.TxOptions {
	return pgx.TxOptions{BeginQuery: fmt.Sprintf(
		"BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL idle_in_transaction_session_timeout = %d", min(idleTimeout, maxIdleInTx).Milliseconds())}
}

// indexPlansSQL makes the transaction use cached generic plans that read by index, even if a table was empty when the
// plan was made.
const indexPlansSQL = `SELECT ` + pgsql.GenericPlansSQL + `, ` + pgsql.IndexScansSQL + `, ` + pgsql.NoBitmapScanSQL

// sendBatch runs the statements that queue adds in one transaction and one round trip.
func (d *Dispatcher) sendBatch(ctx context.Context, db *pgxpool.Pool, queue func(*pgx.Batch)) error {
	return d.transact(ctx, db, func(b *pgx.Batch) {
		b.Queue(indexPlansSQL)
		queue(b)
	})
}

// transact is [Dispatcher.sendBatch] for statements that begin with settings of their own.
func (d *Dispatcher) transact(ctx context.Context, db *pgxpool.Pool, queue func(*pgx.Batch)) error {
	ctx, cancel := d.latency.WithTimeout(ctx, max(d.cfg.Lease, maxIdleInTx))
	defer cancel()
	b := &pgx.Batch{}
	b.Queue("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE")
	queue(b)
	b.Queue("COMMIT")
	return db.SendBatch(ctx, b).Close()
}

func (d *Dispatcher) expand(sql string) string { return pgsql.Expand(sql, d.schema) }
