package pgstore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/session"
)

// lacksEventIDs reports whether writes has events, and none with an ID by which a repeat could be recognized.
func lacksEventIDs(writes []eventstore.Write) (lacks bool) {
	for _, w := range writes {
		if slices.ContainsFunc(w.Events, func(e eventstore.EventData) bool { return e.ID != uuid.Nil }) {
			return false
		}
		lacks = lacks || len(w.Events) > 0
	}
	return lacks
}

// appendInAttempt appends for a function that Daybook retries, under a key from the attempt.
func (s *Store) appendInAttempt(ctx context.Context, attempt *keydetail.Attempt, writes []eventstore.Write) (eventstore.AppendResult, error) {
	tenant, err := s.Tenant(ctx)
	if err != nil {
		return eventstore.AppendResult{}, err
	}
	series := tenant + "\x00append"
	for _, w := range writes {
		series += "\x00" + w.Stream.String()
	}
	request, err := appendRequest(writes)
	if err != nil {
		return eventstore.AppendResult{}, err
	}
	claim := eventstore.Claim{Scope: tenancy.Scope(tenant, keydetail.AttemptScope), Request: request, Call: uuid.New()}
	var outcome eventstore.Outcome
	try := func(key string) keydetail.Verdict {
		claim.Key = key
		outcome, err = s.appendOnceAtAnyVersion(ctx, claim, writes)
		switch {
		case errors.Is(err, eventstore.ErrReusedKey):
			var verdict keydetail.Verdict
			verdict, err = s.compareTypes(ctx, claim, writes)
			return verdict
		case err != nil:
			return keydetail.Unused
		case outcome.Repeated:
			return keydetail.Repeated
		}
		return keydetail.Stored
	}
	write := keydetail.Write{
		Series: series, Operation: "append " + writes[0].Stream.Category, Try: try, IsUsed: keydetail.UsedIn(ctx, s, claim.Scope),
	}
	if err := attempt.Write(ctx, write); err != nil {
		return eventstore.AppendResult{}, fmt.Errorf("postgres: %w", err)
	}
	if err != nil {
		return eventstore.AppendResult{}, err
	}
	result := eventstore.AppendResult{
		Versions: map[eventstore.StreamID]eventstore.Version{}, Token: outcome.Token, RecordedAt: outcome.RecordedAt, Repeated: outcome.Repeated,
	}
	for _, stream := range outcome.Streams {
		result.Versions[stream.Stream] = stream.Version
	}
	if result.Repeated && keydetail.MustRollBack(ctx) {
		return result, fmt.Errorf("postgres: append: %w", sentinel.ErrDuplicate)
	}
	return result, nil
}

// compareTypes takes a key that holds another append to the streams of writes, and says whether its types differ too.
func (s *Store) compareTypes(ctx context.Context, claim eventstore.Claim, writes []eventstore.Write) (keydetail.Verdict, error) {
	var versions []eventstore.Version
	var events []int
	row := s.db(ctx).QueryRow(ctx, s.sql.firstOutcome, claim.Scope, claim.Key)
	if err := row.Scan(nil, nil, nil, nil, nil, nil, nil, nil, &versions, &events, nil, nil); err != nil {
		return keydetail.Unused, fmt.Errorf("postgres: append: read outcome: %w", session.MarkOutage(err))
	}
	if !slices.EqualFunc(events, writes, func(n int, w eventstore.Write) bool { return n == len(w.Events) }) {
		return keydetail.Different, nil
	}
	for i, w := range writes {
		if len(w.Events) == 0 {
			continue
		}
		from := versions[i] - eventstore.Version(events[i]) + 1
		for e, err := range s.readStream(ctx, s.db(ctx), w.Stream, eventstore.Range{From: from, To: versions[i]}) {
			if err != nil {
				return keydetail.Unused, err
			}
			if e.Type != w.Events[e.Version-from].Type {
				return keydetail.Different, nil
			}
		}
	}
	return keydetail.Varied, nil
}

// appendOnceAtAnyVersion is [Store.AppendOnce] for writes that need not expect exact versions. An outcome needs those,
// so it locks the streams and reads them if necessary.
func (s *Store) appendOnceAtAnyVersion(ctx context.Context, claim eventstore.Claim, writes []eventstore.Write) (outcome eventstore.Outcome, err error) {
	done := eventstore.Outcome{Kind: eventstore.OutcomeDone}
	var streams []eventstore.StreamID
	allExact := true
	for _, w := range writes {
		_, exact := w.Expected.Exact()
		allExact = allExact && exact
		streams = append(streams, w.Stream)
	}
	if allExact {
		return s.AppendOnce(ctx, claim, done, writes...)
	}
	err = s.WithStreamsLocked(ctx, &claim, streams, func(ctx context.Context, locked eventstore.LockedStreams) error {
		pinned := slices.Clone(writes)
		for i, w := range writes {
			if _, exact := w.Expected.Exact(); exact {
				continue
			}
			var version eventstore.Version
			err := s.db(ctx).QueryRow(ctx, s.sql.streamHead, w.Stream.String()).Scan(&version, nil)
			if err != nil && !errors.Is(err, pgx.ErrNoRows) {
				return fmt.Errorf("postgres: append: read head of stream %q: %w", w.Stream, session.MarkOutage(err))
			}
			if !w.Expected.Holds(version) {
				return &eventstore.ConflictError{Stream: w.Stream, Expected: w.Expected, Actual: version}
			}
			pinned[i].Expected = eventstore.Exactly(version)
		}
		outcome, err = locked.AppendOnce(ctx, claim, done, pinned...)
		return err
	})
	return outcome, err
}

// appendRequest returns the request that identifies the events of writes. Their personal values stay out of the digest,
// so that they can be erased.
func appendRequest(writes []eventstore.Write) ([]byte, error) {
	digest := sha256.New()
	var payloads [][]byte
	for n, w := range writes {
		for _, e := range w.Events {
			data := personal.Redacted(e.Data)
			fmt.Fprintf(digest, "%d %q %d ", n, e.Type, len(data))
			digest.Write(data)
			payloads = append(payloads, e.Data)
		}
	}
	values, err := personal.JoinValues(payloads)
	if err != nil {
		return nil, fmt.Errorf("postgres: append: %w", err)
	}
	return fmt.Appendf(nil, "append\x00%x\x00%s", digest.Sum(nil), values), nil
}
