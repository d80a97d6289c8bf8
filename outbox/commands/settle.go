package commands

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// settleByKey makes one attempt to settle a command that does not reach a handler in this process. Another process may
// have executed the command, or may be executing it. settleByKey cancels the command by its key, and reads any earlier
// outcome from the store. It returns that outcome if the key has a success or refusal, and res otherwise.
func (d *Dispatcher) settleByKey(ctx context.Context, c bus.Command, res result) settlement {
	ctx, cancel := d.latency.WithTimeout(ctx, settleTimeout)
	defer cancel()
	reply, err := d.callBus(ctx, c, d.latency.Extend(settleTimeout), d.bus.End)
	expired := errors.Is(err, bus.ErrExpired)
	if expired && reply.Settled {
		return settlement{result: res, ok: true, stored: true}
	}
	switch found, known, readErr := d.readOutcome(ctx, c); {
	case readErr != nil:
		return settlement{err: pgsql.MarkOwn(readErr)}
	case known:
		return settlement{result: found, ok: true, stored: true}
	case err == nil: // the command expired earlier, or its outcome is no longer stored
		return settlement{result: res, ok: true, stored: true}
	case expired: // no bus.Idempotent, or no key
		return settlement{result: res, ok: true}
	}
	return settlement{err: err}
}

// readOutcome returns the success or refusal that is stored under the command's key, and reports whether there is one.
// If a different command succeeded under the key, the result is a failure with CodeReusedKey.
func (d *Dispatcher) readOutcome(ctx context.Context, c bus.Command) (result, bool, error) {
	var kind eventstore.OutcomeKind
	var code, reason, stream string
	var version int64
	var request, secret []byte
	err := d.db.QueryRow(ctx, d.sql.outcome, scopeOf(c), keyOf(c)).Scan(&kind, &code, &reason, &stream, &version, &request, &secret)
	own := true
	if err == nil && kind == eventstore.OutcomeDone && hasCallerKey(c) {
		own, err = producedOutcome(c, stream, secret, request)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return result{}, false, nil
	case err != nil:
		return result{}, false, err
	case !own:
		reused := &eventstore.ReusedKeyError{Scope: scopeOf(c), Key: c.Key}
		return result{state: bus.OperationFailed, code: CodeReusedKey, reason: reused.Error()}, true, nil
	}
	res := result{stored: true}
	if id, err := eventstore.ParseStreamID(stream); err == nil && kind == eventstore.OutcomeDone {
		res.stream, res.version = id, eventstore.Version(version)
	}
	switch kind {
	case eventstore.OutcomeDone:
		res.state, res.reason = bus.OperationDone, "the command succeeded in another process; its result is omitted because this process cannot run its handler"
	case eventstore.OutcomeRefused:
		res.state, res.code, res.reason = bus.OperationRefused, code, (&aggregate.RefusedError{Code: code, Text: reason}).Error()
	default:
		return result{}, false, nil
	}
	return res, true, nil
}

// outcomeSQL reads by primary key. It returns the stream only if the outcome has exactly one.
const outcomeSQL = `
SELECT o.kind, o.code, o.reason, CASE WHEN cardinality(o.streams) = 1 THEN o.streams[1] ELSE '' END,
       CASE WHEN cardinality(o.streams) = 1 THEN o.versions[1] ELSE 0 END, o.request, (` + secretSQL + `)
  FROM {schema}.outcomes o WHERE o.scope = $1 AND o.key = $2 LIMIT 1`
