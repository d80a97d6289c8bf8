package pgstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// errKnownKey means that an outcome is already stored under the idempotency key. Nothing was written.
var errKnownKey = errors.New("postgres: key known")

// maxOutcomeLookups limits the attempts of an append whose key is known but expires before the outcome is read. That is
// likely only if keys are retained for about as long as an append takes.
const maxOutcomeLookups = 3

type keyedCommand struct {
	claim   eventstore.Claim
	outcome eventstore.Outcome
	request []byte
	lock    int64      // the key's advisory lock
	locked  bool       // the transaction already holds the lock and has found no outcome
	stored  *time.Time // when the outcome was stored, or nil
}

// AppendOnce implements [postgres.Store.AppendOnce].
func (s *Store) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	if replay.Active(ctx) {
		outcome.Repeated = true
		return outcome, nil
	}
	return s.appendOnceObserved(ctx, nil, claim, outcome, writes)
}

// appendOnceObserved is AppendOnce with an optional link.
func (s *Store) appendOnceObserved(ctx context.Context, link *chain.Link, claim eventstore.Claim, outcome eventstore.Outcome, writes []eventstore.Write) (eventstore.Outcome, error) {
	ctx, span := instrument.Of(s.cfg.Observer).StartAppend(ctx, writes)
	var failed error
	defer span.End(&failed)
	start := time.Now()
	got, err := s.appendOnce(ctx, link, claim, outcome, writes)
	if len(writes) > 0 && got.Kind == eventstore.OutcomeDone {
		keydetail.NoteWrite(ctx, err)
	}
	covered.From(ctx).NoteWrite(got.Token, got.Repeated)
	if !mustDecideAgain(err) {
		failed = err
		s.observe(start, writes, got.Repeated, err)
	}
	return got, err
}

func (s *Store) appendOnce(ctx context.Context, link *chain.Link, claim eventstore.Claim, outcome eventstore.Outcome, writes []eventstore.Write) (eventstore.Outcome, error) {
	p, err := s.planOnce(ctx, s.db(ctx), claim, outcome, writes)
	if err != nil {
		return eventstore.Outcome{}, err
	}
	p.link = link
	for range maxOutcomeLookups {
		err = s.commit(ctx, p)
		known := errors.Is(err, errKnownKey)
		if !known && !errors.Is(err, eventstore.ErrConflict) && !errors.Is(err, eventstore.ErrStreamClosed) && !errors.Is(err, eventstore.ErrTaken) {
			break
		}
		first, found, lookupErr := s.FirstOutcome(ctx, claim)
		if lookupErr != nil {
			return eventstore.Outcome{}, lookupErr
		}
		if found {
			return first, nil
		}
		if !known { // Retry only if the key was known and has expired since.
			break
		}
	}
	if err != nil {
		return eventstore.Outcome{}, p.resolveCreationRace(ctx, s.db(ctx), err)
	}
	return p.storedOutcome(s.epoch), nil
}

func (s *Store) planOnce(ctx context.Context, q pgsql.DB, claim eventstore.Claim, outcome eventstore.Outcome, writes []eventstore.Write) (*plan, error) {
	if err := protocol.ValidateOnce(claim, outcome, writes); err != nil {
		return nil, err
	}
	p, err := s.plan(ctx, q, writes)
	if err != nil {
		return nil, err
	}
	p.once = &keyedCommand{claim: claim, outcome: outcome, lock: s.keyLock("key", claim)}
	if h := s.pool.held(ctx); h != nil && h.key != nil && *h.key == p.once.lock {
		return nil, &eventstore.InvalidError{
			Field: "key", Value: claim.Key, Reason: "is locked by the caller itself", Remedy: "append through the callback's LockedStreams",
		}
	}
	request, err := s.requestOf(ctx, claim)
	if err == nil {
		p.once.claim.Call, err = s.storedCall(ctx, claim)
	}
	if err == nil {
		p.once.request, err = s.keyring.Fingerprint(ctx, q, s.cfg.Schema, request)
	}
	return p, err
}

// storedCall returns the call of claim with its digest; see [keydetail.StoredCall].
func (s *Store) storedCall(ctx context.Context, claim eventstore.Claim) (uuid.UUID, error) {
	if claim.Digest == nil {
		return claim.Call, nil
	}
	secret, err := s.secretOf(ctx, claim)
	return keydetail.StoredCall(secret, claim.Key, claim.Call, claim.Digest), err
}

// queueKey queues the key's lock. To avoid deadlocks, every transaction locks the key before its streams.
func (o *keyedCommand) queueKey(b *pgx.Batch, sql *statements) {
	if o.needsLock() {
		b.Queue(sql.lockKey, o.lock)
	}
}

// needsLock reports whether there is a key that the transaction has not locked yet.
func (o *keyedCommand) needsLock() bool { return o != nil && !o.locked }

// queueOutcome queues the statement that stores the outcome if the preceding append was accepted. If the key already
// has an outcome, the statement aborts the transaction. It checks both conditions itself, because the client sees no
// results until the pipeline ends.
func (p *plan) queueOutcome(b *pgx.Batch) {
	o := p.once
	sql, args := p.sql.appends.Outcome(o.claim, o.request, o.outcome, p.writes, p.at, p.inSavepoint)
	b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&o.stored}, func() error { return nil })
		return err
	})
}

// storedOutcome returns the outcome of an accepted append.
func (p *plan) storedOutcome(epoch uuid.UUID) eventstore.Outcome {
	o, result := p.once.outcome, p.result(epoch)
	if len(o.Result) == 0 {
		o.Result = nil
	}
	o.Token, o.RecordedAt, o.At, o.Repeated = result.Token, result.RecordedAt, p.once.stored.UTC(), false
	if len(p.states) > 0 {
		o.Streams = nil
	}
	for _, part := range p.states {
		o.Streams = append(o.Streams, eventstore.OutcomeStream{Stream: part.stream, Version: part.version, Events: part.events})
	}
	return o
}

// FirstOutcome implements [postgres.Store.FirstOutcome].
func (s *Store) FirstOutcome(ctx context.Context, claim eventstore.Claim) (eventstore.Outcome, bool, error) {
	if err := claim.Validate(); err != nil {
		return eventstore.Outcome{}, false, err
	}
	o, found, err := s.firstOutcome(ctx, s.db(ctx), claim)
	if s.canRereadStale(ctx, err) {
		o, found, err = s.firstOutcome(ctx, s.db(ctx), claim)
	}
	if err != nil && !errors.Is(err, eventstore.ErrReusedKey) {
		err = fmt.Errorf("postgres: read outcome: %w", session.MarkOutage(err))
	}
	covered.From(ctx).NoteRead(o.Token)
	return o, found, err
}

func (s *Store) firstOutcome(ctx context.Context, q pgsql.DB, claim eventstore.Claim) (eventstore.Outcome, bool, error) {
	var o eventstore.Outcome
	var call pgtype.UUID
	var request []byte
	var kind int16
	var hasStandbys bool
	var streams []string
	var versions []int64
	var events []int32
	asked, err := s.requestOf(ctx, claim)
	if err != nil {
		return eventstore.Outcome{}, false, err
	}
	ownCall, err := s.storedCall(ctx, claim)
	if err != nil {
		return eventstore.Outcome{}, false, err
	}
	err = q.QueryRow(ctx, s.sql.firstOutcome, claim.Scope, claim.Key).Scan(&call, &request, &kind, &o.Code, &o.Text, &o.ContentType, &o.Result,
		&streams, &versions, &events, &o.At, &hasStandbys)
	if err == nil && hasStandbys {
		err = pgsql.AwaitStandbys(ctx, q)
	}
	if errors.Is(err, pgx.ErrNoRows) {
		return eventstore.Outcome{}, false, nil
	}
	if err != nil {
		return eventstore.Outcome{}, false, err
	}
	same, err := asked.Matches(request)
	if err == nil && !same && s.hasTenants {
		same, err = s.matchesAdopted(ctx, claim, request)
	}
	if err != nil {
		return eventstore.Outcome{}, false, err
	} else if !same || claim.Digest != nil && keydetail.DigestsDiffer(ownCall, call.Bytes) {
		return onlyKindAndStream(eventstore.OutcomeKind(kind), streams), false, &eventstore.ReusedKeyError{Scope: claim.Scope, Key: claim.Key}
	}
	o.Kind, o.At = eventstore.OutcomeKind(kind), o.At.UTC()
	o.Repeated = claim.Call == uuid.Nil || ownCall != uuid.UUID(call.Bytes)
	if len(o.Result) == 0 {
		o.Result = nil
	}
	for i, text := range streams {
		stream, err := eventstore.ParseStreamID(text)
		if err != nil {
			return eventstore.Outcome{}, false, err
		}
		o.Streams = append(o.Streams, eventstore.OutcomeStream{Stream: stream, Version: eventstore.Version(versions[i]), Events: int(events[i])})
	}
	return o, true, s.findEvents(ctx, q, &o)
}

// onlyKindAndStream returns what FirstOutcome tells of the outcome of another request.
func onlyKindAndStream(kind eventstore.OutcomeKind, streams []string) eventstore.Outcome {
	o := eventstore.Outcome{Kind: kind}
	if len(streams) == 0 {
		return o
	}
	if stream, err := eventstore.ParseStreamID(streams[0]); err == nil {
		o.Streams = []eventstore.OutcomeStream{{Stream: stream}}
	}
	return o
}

// findEvents sets the outcome's Token and RecordedAt from its events in the log.
func (s *Store) findEvents(ctx context.Context, q pgsql.DB, o *eventstore.Outcome) error {
	var marks []eventstore.Mark
	mapped := false
streams:
	for _, part := range o.Streams {
		if part.Events == 0 {
			continue
		}
		from := part.Version
		if s.hasMappedRoutes() {
			from = part.Version - eventstore.Version(part.Events) + 1
		}
		var last eventstore.RecordedEvent
		for e, err := range s.readStream(ctx, q, part.Stream, eventstore.Range{From: from, To: part.Version}) {
			if errors.Is(err, eventstore.ErrStreamDeleted) { // no read model has to catch up with these events
				continue streams
			} else if err != nil {
				return err
			}
			mapped, last = mapped || s.mapsEvent(e), e
		}
		if last.Version != part.Version {
			return fmt.Errorf("postgres: stream %q has no version %d, which a stored outcome refers to", part.Stream, part.Version)
		}
		o.RecordedAt = last.RecordedAt
		marks = append(marks, eventstore.Mark{Partition: last.Partition, Position: last.Position, Streams: []uint32{protocol.StreamHash(part.Stream)}})
	}
	if mapped {
		highest, err := s.highestCommitted(ctx)
		if err != nil {
			return err
		}
		for i := range marks {
			marks[i].Position = eventstore.PositionAt(max(marks[i].Position.Ordinal(), highest))
		}
	}
	if len(marks) > 0 {
		o.Token = eventstore.MakeToken(s.epoch, marks...)
	}
	return nil
}

// hasMappedRoutes reports whether any route maps events to messages. Only the original append knows the positions of
// such messages.
func (s *Store) hasMappedRoutes() bool {
	return slices.ContainsFunc(s.cfg.Routes, func(r eventstore.Route) bool { return r.Map != nil })
}

func (s *Store) mapsEvent(e eventstore.RecordedEvent) bool {
	return slices.ContainsFunc(s.cfg.Routes, func(r eventstore.Route) bool { return r.Map != nil && r.Accepts(e.Stream, e.EventData) })
}

const (
	secretSQL = `SELECT s.secret, s.tenants FROM {schema}.store s WHERE s.singleton`

	lockKeySQL = `SELECT pg_advisory_xact_lock($1::bigint)`

	// lockKeyOneSQL locks a key and an existing stream. If the stream does not exist, the key may stay unlocked. That
	// is safe, because the append is then rejected and stores nothing.
	lockKeyOneSQL = `
SELECT s.version, s.closed FROM (SELECT pg_advisory_xact_lock($2::bigint) OFFSET 0) AS k, {schema}.streams s WHERE s.stream_id = $1 FOR NO KEY UPDATE OF s`

	holdKeySQL = `SELECT pg_try_advisory_xact_lock($1::bigint)`

	firstOutcomeSQL = `
SELECT o.call, o.request, o.kind, o.code, o.reason, o.content_type, o.result, o.streams, o.versions, o.events, o.stored_at, ` + pgsql.HasStandbysSQL + `
  FROM {schema}.outcomes o WHERE o.scope = $1 AND o.key = $2 LIMIT 1`
)

var (
	// A rotation removes the keys stored before the previous rotation. An unfinished queued command from that
	// time may have taken effect just before its dispatcher died, and only its key prevents a second effect. In that
	// case the statement skips the rotation and returns NULL. A waiting command without a failed attempt counts too,
	// because such a dispatcher has recorded no attempt. turn_outcomes itself retains the keys of a suspended tenant.
	turnOutcomesSQL = `
SELECT CASE WHEN c.now >= t.since + $1::interval * 1.25 AND t.since > least(
              (SELECT o.recorded_at FROM {schema}.outbox o
                WHERE o.topic = 'commands' AND o.first_position > ` + registry.DispatcherCheckpointSQL + `
                ORDER BY o.first_position LIMIT 1),
              (SELECT q.recorded_at FROM {schema}.queued_commands q
                WHERE q.owner <> ALL (ARRAY(` + tenantsql.InStateSQL(tenancy.Suspended) + `)) ORDER BY q.position LIMIT 1))
            THEN NULL ELSE {schema}.turn_outcomes($1::interval, c.now) END
  FROM {schema}.outcome_turn t, (SELECT coalesce($2::timestamptz, clock_timestamp()) AS now) c WHERE t.singleton`
)
