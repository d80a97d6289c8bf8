package dispatch

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/command/tokens"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox/commands"
)

// finalize makes res irrevocable by settling the command, so that no attempt still in flight can take effect. If the
// command turns out to have succeeded or been refused, finalize returns that result instead.
func (d *Dispatcher) finalize(ctx context.Context, c bus.Command, res result) (result, error) {
	settle := d.settle
	if res.killed {
		settle = func(ctx context.Context, c bus.Command) (settlement, error) {
			return d.settleWithoutHandler(ctx, c, res)
		}
	}
	s, err := settle(ctx, c)
	if err != nil {
		return result{}, err
	}
	found := s.result
	res.finalized = true
	switch {
	case s.ok && found.state == bus.OperationExpired && res.code != commands.CodePanic && isPast(c.Deadline):
		return found, nil // the command's own deadline passed before it took effect
	case s.ok && (found.state == bus.OperationDone || found.stored && found.state == bus.OperationRefused):
		return found, nil
	case s.ok && found.code != commands.CodePanic:
		return res, nil
	case s.ok, errors.Is(s.err, service.ErrAbandoned): // an outcome is stored, but the handler panics or hangs
		res.reason += outcomeIsStored
		return res, nil
	}
	d.warnNotCancelled(c, s.err)
	return res, nil
}

// finalizeAttempts is [Dispatcher.finalize] for a command whose last attempt failed with lastErr. If its step limits
// the attempts, the handler is not called again to return a stored outcome, because it may have external effects.
func (d *Dispatcher) finalizeAttempts(ctx context.Context, e *entry, res result, lastErr error) (result, error) {
	if e.policy.Attempts <= 0 || res.handlerSkipped || !d.hasOwnHandler(e.command) {
		return d.finalize(ctx, e.command, res)
	}
	res.finalized = true
	s, err := d.settleWithoutHandler(ctx, e.command, res)
	switch {
	case err != nil:
		return result{}, err
	case !s.ok:
		d.warnNotCancelled(e.command, s.err)
		return res, nil
	case s.result.state == bus.OperationDone && !errors.Is(lastErr, eventstore.ErrUnconfirmed): // the handler failed after its append
		res.reason += outcomeIsStored
		return res, nil
	}
	return s.result, nil
}

// hasOwnHandler reports whether c has a handler in this process that is neither a decision nor a call.
func (d *Dispatcher) hasOwnHandler(c bus.Command) bool {
	info := inner.Of(d.bus).RouteInfo(c.Type)
	return !info.Pure && !info.Call && d.handles(c.Type)
}

const outcomeIsStored = "; the outcome is stored under its idempotency key"

func (d *Dispatcher) warnNotCancelled(c bus.Command, err error) {
	d.log.Warn("cancelling a failed command did not succeed; it may still take effect if its handler is running",
		"type", c.Type, "id", c.ID, "error", err)
}

type settlement struct {
	result result
	ok     bool  // result is valid
	stored bool  // a final outcome is stored under the command's key
	err    error // of the last attempt, if any
}

// showsNoEffect reports whether the command's key has an expiry or a refusal.
func (s settlement) showsNoEffect() bool {
	return s.ok && s.stored && (s.result.state == bus.OperationExpired || s.result.state == bus.OperationRefused && s.result.stored)
}

// settle cancels a command unless it already has an outcome. It dispatches the command with an expired deadline, so
// bus.Idempotent either stores the expiry under the command's key or returns the earlier outcome. It tries up to
// Config.Attempts times, and returns an error only if ctx ends or a failover cannot be ruled out.
func (d *Dispatcher) settle(ctx context.Context, c bus.Command) (settlement, error) {
	c.Deadline = instrument.SettleDeadline()
	s, err := d.retrySettle(ctx, func() (settlement, bool) {
		reply, err := d.callHandler(ctx, c, nil, d.latency.Extend(settleTimeout))
		hung := errors.Is(err, service.ErrAbandoned)
		s := settlement{err: err, stored: reply.Settled || hung}
		s.result, s.ok = classify(reply, err)
		return s, s.ok || hung
	})
	if !s.result.handlerSkipped {
		return s, err
	}
	return d.settleWithoutHandler(ctx, c, s.result)
}

// settleWithoutHandler calls [Dispatcher.settleByKey] up to Config.Attempts times.
func (d *Dispatcher) settleWithoutHandler(ctx context.Context, c bus.Command, res result) (settlement, error) {
	c.Deadline = instrument.SettleDeadline()
	return d.retrySettle(ctx, func() (settlement, bool) {
		byKey := d.settleByKey(ctx, c, res)
		return byKey, byKey.ok
	})
}

// retrySettle repeats try until it is done or has failed Config.Attempts times. Outages do not count.
func (d *Dispatcher) retrySettle(ctx context.Context, try func() (s settlement, done bool)) (settlement, error) {
	var outages backoff.Exponential
	for attempt := 1; ctx.Err() == nil; {
		if err := d.refreshTimeline(ctx); err != nil { // a saga may use the key of a lost command again
			return settlement{}, err
		}
		s, done := try()
		if ctx.Err() != nil || !done && d.waitIfUnavailable(ctx, s.err, &outages) {
			continue
		}
		if attempt++; done || attempt > d.cfg.Attempts {
			return s, nil
		}
		backoff.Sleep(ctx, backoff.DefaultMin)
	}
	return settlement{}, context.Cause(ctx)
}

// settleByKey makes one attempt to settle a command that does not reach a handler in this process. Another process may
// have executed the command, or may be executing it. settleByKey cancels the command by its key, and reads any earlier
// outcome from the store. It returns that outcome if the key has a success or refusal, and res otherwise.
func (d *Dispatcher) settleByKey(ctx context.Context, c bus.Command, res result) settlement {
	ctx, cancel := d.latency.WithTimeout(ctx, settleTimeout)
	defer cancel()
	end := func(ctx context.Context, c bus.Command, _ keydetail.Fence) (bus.Reply, error) {
		return inner.Of(d.bus).End(ctx, c)
	}
	reply, err := d.callBus(ctx, c, nil, d.latency.Extend(settleTimeout), end)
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
	case expired: // the command has no key
		return settlement{result: res, ok: true}
	}
	return settlement{err: err}
}

// readOutcome returns the success or refusal that is stored under the command's key, and reports whether there is one.
// If a different command succeeded under the key, the result is a failure with CodeReusedKey.
func (d *Dispatcher) readOutcome(ctx context.Context, c bus.Command) (result, bool, error) {
	var kind eventstore.OutcomeKind
	var code, reason, stream string
	var version, end int64
	var epoch uuid.UUID
	var partitions int
	var request, secret []byte
	tenant := tenancy.Worker(ctx)
	err := d.db.QueryRow(ctx, d.expand(outcomeSQL), tenancy.Scope(tenant, wire.ScopeOf(c)), wire.KeyOf(c)).
		Scan(&kind, &code, &reason, &stream, &version, &request, &secret, &epoch, &partitions, &end)
	if err == nil && tenant != "" {
		stream = tenancy.TrimKey(tenant, stream)
		secret, err = tenantsql.Table{DB: d.db, Schema: d.schema}.Secret(ctx, tenant)
	}
	own := true
	if err == nil && kind == eventstore.OutcomeDone && wire.HasCallerKey(c) {
		own, err = wire.ProducedOutcome(tenant, c, stream, secret, request)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return result{}, false, nil
	case err != nil:
		return result{}, false, err
	case !own:
		reused := &eventstore.ReusedKeyError{Scope: wire.ScopeOf(c), Key: c.Key}
		return result{state: bus.OperationFailed, code: commands.CodeReusedKey, reason: reused.Error()}, true, nil
	case kind == eventstore.OutcomeRefused:
		refused := &aggregate.RefusedError{Code: code, Text: reason}
		res := result{state: bus.OperationRefused, code: code, reason: refused.Error(), stored: true}
		// The run that stored the refusal has left no word of its effects. That of an aggregate's command names one stream.
		if d.hasOwnHandler(c) || stream == "" && !inner.Of(d.bus).RouteInfo(c.Type).Pure {
			res.effect = refusals.Possible
		}
		return res, true, nil
	case kind != eventstore.OutcomeDone:
		return result{}, false, nil
	}
	res := result{state: bus.OperationDone, stored: true}
	res.token = tokens.Everywhere(epoch, partitions, end, nil) // only the handler knows what the command has used
	res.reason = "the command succeeded in another process; its result is omitted because this process cannot run its handler"
	if id, err := eventstore.ParseStreamID(stream); err == nil {
		res.stream, res.version = id, eventstore.Version(version)
	}
	return res, true, nil
}

// outcomeSQL reads by primary key. It returns the stream only if the outcome has exactly one.
const outcomeSQL = `
SELECT o.kind, o.code, o.reason, CASE WHEN cardinality(o.streams) = 1 THEN o.streams[1] ELSE '' END,
       CASE WHEN cardinality(o.streams) = 1 THEN o.versions[1] ELSE 0 END, o.request, s.secret, s.epoch::text, s.partitions,
       ` + eventlog.LastEventSQL + `
  FROM {schema}.outcomes o, {schema}.store s WHERE s.singleton AND o.scope = $1 AND o.key = $2 LIMIT 1`
