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

// settleUnheard is one attempt of settle for a command whose handler cannot be asked, because there is none here, or because the command
// does not get to it: another program may have carried it out, or be in its midst. It is ended by its key alone. What it came
// to before is read from the store, unless a different command succeeded under its key. The verdict is v, unless it had
// succeeded or been refused before.
func (d *Dispatcher) settleUnheard(ctx context.Context, c bus.Command, v verdict) settled {
	ctx, cancel := d.latency.WithTimeout(ctx, sealPatience)
	defer cancel()
	reply, err := d.call(ctx, c, d.latency.Extend(sealPatience), d.bus.End)
	expired := errors.Is(err, bus.ErrExpired)
	if expired && reply.Settled {
		return settled{verdict: v, ok: true, stored: true}
	}
	switch found, known, lookErr := d.outcome(ctx, c); {
	case lookErr != nil:
		return settled{err: pgsql.MarkOwn(lookErr)}
	case known:
		return settled{verdict: found, ok: true, stored: true}
	case err == nil: // it expired before, or its outcome is no longer stored
		return settled{verdict: v, ok: true, stored: true}
	case expired: // no bus.Idempotent, or no key
		return settled{verdict: v, ok: true}
	}
	return settled{err: err}
}

// outcome is what the store has under the key of a command that was carried out or refused.
func (d *Dispatcher) outcome(ctx context.Context, c bus.Command) (verdict, bool, error) {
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
		return verdict{}, false, nil
	case err != nil:
		return verdict{}, false, err
	case !own:
		reused := &eventstore.ReusedKeyError{Scope: scopeOf(c), Key: c.Key}
		return verdict{state: bus.OperationFailed, code: CodeReusedKey, reason: reused.Error()}, true, nil
	}
	v := verdict{stored: true}
	if id, err := eventstore.ParseStreamID(stream); err == nil && kind == eventstore.OutcomeDone {
		v.stream, v.version = id, eventstore.Version(version)
	}
	switch kind {
	case eventstore.OutcomeDone:
		v.state, v.reason = bus.OperationDone, "it had been carried out before by another program; its result is left out, as this one does not get it from a handler"
	case eventstore.OutcomeRefused:
		v.state, v.code, v.reason = bus.OperationRefused, code, (&aggregate.RefusedError{Code: code, Text: reason}).Error()
	default:
		return verdict{}, false, nil
	}
	return v, true, nil
}

// outcomeSQL reads by the primary key. The stream is told when there is one.
const outcomeSQL = `
SELECT o.kind, o.code, o.reason, CASE WHEN cardinality(o.streams) = 1 THEN o.streams[1] ELSE '' END,
       CASE WHEN cardinality(o.streams) = 1 THEN o.versions[1] ELSE 0 END, o.request, (` + secretSQL + `)
  FROM {schema}.outcomes o WHERE o.scope = $1 AND o.key = $2 LIMIT 1`
