package dispatch

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// logRetriesEvery limits the warnings about retries to one per command type in this time.
const logRetriesEvery = 10 * time.Second

// logAttributes identifies e in a log message, followed by more. The target of a call is the idempotency key that its
// provider gets, so a call has its correlation ID instead, by which "daybook trace" finds the saga instance.
func (e *entry) logAttributes(more ...any) []any {
	attributes := []any{"type", e.command.Type, "id", e.command.ID}
	saga := e.event.Metadata.Headers[wire.HeaderSaga]
	switch {
	case e.fromSaga && strings.HasPrefix(e.command.Type, "saga."+saga): // this process may lack the call's handler
		attributes = append(attributes, "correlation", e.event.Metadata.CorrelationID)
	case e.command.Target != "":
		attributes = append(attributes, "target", e.command.Target)
	}
	if e.fromSaga {
		attributes = append(attributes, "saga", saga)
	}
	return append(attributes, more...)
}

// logRetry warns when a command waits for a retry for the first time.
func (d *Dispatcher) logRetry(e *entry) {
	if e.retryLogged {
		return
	}
	e.retryLogged = true
	d.mu.Lock()
	quiet := time.Since(d.retryLoggedAt[e.command.Type]) < logRetriesEvery
	if !quiet {
		d.retryLoggedAt[e.command.Type] = time.Now()
	}
	d.mu.Unlock()
	if quiet {
		return
	}
	attributes := e.logAttributes("reason", personal.LoggableRetry(e.event.Data, e.retry.reason))
	if d.hasOwnHandler(e.command) {
		remedy := refusals.Remedy
		if e.fromSaga {
			remedy = refusals.SagaRemedy
		}
		attributes = append(attributes, "remedy", remedy)
	}
	d.log.Warn("a command will be retried", attributes...)
}

// queueRetries adds the statement that shows the failed attempts of waiting commands in their operations. Times travel
// as durations, because clocks differ.
func (d *Dispatcher) queueRetries(b *pgx.Batch, waiting []*entry) {
	entries := slices.Clone(waiting)
	slices.SortFunc(entries, func(x, y *entry) int { return bytes.Compare(x.command.ID[:], y.command.ID[:]) }) // the lock order
	var ids, scopes, types, reasons []string
	var deadlines []*time.Time
	var accepted []time.Time
	var failures, pauses []int
	var ages, delays, paused []float64
	now := d.clock.now()
	entries = slices.CompactFunc(entries, func(x, y *entry) bool { return x.command.ID == y.command.ID })
	for _, e := range entries {
		c, r := e.command, e.retry
		ids, scopes, types, reasons = append(ids, c.ID.String()), append(scopes, e.scope()), append(types, c.Type), append(reasons, r.reason)
		deadlines, accepted, failures = append(deadlines, wire.DeadlineOf(c)), append(accepted, e.event.RecordedAt), append(failures, r.failures)
		ages, delays = append(ages, now.Sub(r.since).Seconds()), append(delays, r.due.Sub(now).Seconds())
		pauses = append(pauses, r.pauses)
		paused = append(paused, r.paused.Seconds())
	}
	b.Queue(d.unlessDeleted(d.expand(storeRetriesSQL), entries), ids, scopes, types, reasons, deadlines, accepted, failures, ages, delays, pauses, paused)
}

// storedStatus is the part of an operation that a dispatcher needs to resume its command.
type storedStatus struct {
	finished bool
	retry    retryState
}

// loadStatuses reads the operations among ids that have finished or have failed attempts.
func (d *Dispatcher) loadStatuses(ctx context.Context, ids []string) (map[uuid.UUID]storedStatus, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	found := map[uuid.UUID]storedStatus{}
	read := func(rows pgx.Rows) error {
		var id uuid.UUID
		var s storedStatus
		var age, delay time.Duration
		now := d.clock.now()
		_, err := pgx.ForEachRow(rows, []any{&id, &s.finished, &s.retry.failures, &s.retry.reason, &age, &delay, &s.retry.pauses, &s.retry.paused}, func() error {
			s.retry.since, s.retry.due = now.Add(-age), now.Add(min(delay, maxHold)) // the database's clock may have been set back
			found[id] = s
			return nil
		})
		return err
	}
	err := d.sendBatch(ctx, d.db, func(b *pgx.Batch) { b.Queue(d.expand(statusesSQL), ids).Query(read) })
	return found, err
}
