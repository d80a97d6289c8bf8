package projection

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// ErrParked matches every [*ParkedError] in [errors.Is].
var ErrParked = sentinel.ErrParked

// Values of [ParkedError.State]. "Sequence" means partition key. A blocked key can also be draining,
// which means that its queued events are being applied. That state causes no error: a wait continues until the key has
// drained.
const (
	// SequenceRetrying means that the failed event will be retried at DueAt.
	SequenceRetrying = string(parking.Retrying)
	// SequenceParked means that the failed event is not retried until an operator redrives it.
	SequenceParked = string(parking.Parked)
)

// ParkedError reports that a read model may lack a token's write because a partition key is blocked behind a failed
// event. The command that returned the token has succeeded. Respond with HTTP 503 and [ParkedError.RetryAfter], or read
// the current row without the token.
//
// A blocked key that is a stream ID affects only the tokens of that stream. Any other blocked key affects every token
// of its partition, unless the context of the wait has another tenant. [View.Get] and [View.Watch] ignore a blocked key
// if they can tell that its waiting events belong to other rows. If the projection waits for the key before a commit, the
// key affects every token from that commit on, again unless the context has another tenant.
type ParkedError struct {
	Projection string
	Version    int
	// Sequence is the blocked partition key, by default the stream ID. Partition is the key's partition.
	Sequence  string
	Partition int
	// State is [SequenceRetrying] or [SequenceParked].
	State string
	// Letter is the ID of the failed event's dead letter. Position is that event's position.
	Letter   uuid.UUID
	Position eventstore.Position
	// Since is the time at which the key was blocked. DueAt is the time of the next retry by the worker's clock, or
	// zero if the key is parked.
	Since, DueAt time.Time
	// WaitsAt, unless it is zero, is the position of a commit that has events of the key and of other keys. The projection
	// waits before that commit, in order to show it whole.
	WaitsAt eventstore.Position

	topic string
}

// Error names the blocked key, the failed event, and the next retry or the remedy.
func (e *ParkedError) Error() string {
	outcome := "is parked: fix the cause and redrive dead letter " + e.Letter.String()
	if e.State == SequenceRetrying {
		outcome = "is tried again at " + e.DueAt.UTC().Format(time.RFC3339)
	}
	if !e.WaitsAt.IsZero() {
		return fmt.Sprintf("projection: %q version %d waits before the commit at position %s, which it cannot show whole: "+
			"the event at position %s of partition key %q has failed: see the error with `%s`, fix the cause and redrive it; "+
			"the write is stored, but not visible here",
			e.Projection, e.Version, e.WaitsAt, e.Position, e.Sequence, safetext.Command("daybook deadletter show %s", e.Letter))
	}
	return fmt.Sprintf("projection: %q version %d has blocked partition key %q since %s: the event at position %s failed and %s; the write is stored, but not visible here",
		e.Projection, e.Version, e.Sequence, e.Since.UTC().Format(time.RFC3339), e.Position, outcome)
}

// Is reports whether target is [ErrParked].
func (e *ParkedError) Is(target error) bool { return target == ErrParked }

// Bounds of [ParkedError.RetryAfter].
const minRetryAfter, maxRetryAfter = time.Second, time.Minute

// RetryAfter suggests a delay for an HTTP 503 response. It returns the time from now until the next retry, between one
// second and one minute. For a parked key it returns one minute.
func (e *ParkedError) RetryAfter(now time.Time) time.Duration {
	if e.State != SequenceRetrying {
		return maxRetryAfter
	}
	return min(max(e.DueAt.Sub(now), minRetryAfter), maxRetryAfter)
}

// blocksMark reports whether a blocked key may hold back a write that m, one partition's entry in a token, stands for.
// first is the position of the key's failed event. keyed is true if some streams have the key as their explicit
// partition key. The key then does not tell which streams are blocked.
func blocksMark(m eventstore.Mark, key string, first int64, keyed bool) bool {
	if first > m.Position.Ordinal() { // the key's earlier events have been applied
		return false
	}
	if m.Streams == nil || keyed {
		return true
	}
	id, err := eventstore.ParseStreamID(key)
	return err != nil || slices.Contains(m.Streams, protocol.StreamHash(id))
}

// checkBlockedKeys looks for blocked keys that keep a projection from reaching the token. If a key is only applying its
// queued events, the projection is returned as lagging. Any other blocked key yields a [*ParkedError].
func (q *tokenWait) checkBlockedKeys(ctx context.Context, db Querier, ref consumer.Ref) (*laggard, error) {
	marks := make(map[int]eventstore.Mark, len(q.partitions))
	var hashed []int32 // hashed[i] and hashes[i] are the partition and the hash of one stream in the token
	var hashes []int64
	var whole []int32 // partitions for which the token lists no streams
	for _, m := range q.token.Marks() {
		marks[m.Partition] = m
		if m.Streams == nil {
			whole = append(whole, int32(m.Partition))
		}
		for _, h := range m.Streams {
			hashed, hashes = append(hashed, int32(m.Partition)), append(hashes, int64(h))
		}
	}
	var blocked []blockedKey
	err := queryByIndex(ctx, db, func(rows pgx.Rows) error {
		for rows.Next() {
			e := &ParkedError{Projection: ref.Name, Version: ref.Version}
			var first int64
			var due *time.Time
			var keyed, holds bool
			if err := rows.Scan(&e.topic, &e.Sequence, &e.Partition, &e.State, &first, &e.Since, &due, &keyed, &holds); err != nil {
				return err
			}
			if !blocksMark(marks[e.Partition], e.Sequence, first, keyed) {
				continue
			}
			e.Position = eventstore.PositionAt(first)
			if holds {
				e.WaitsAt = e.Position
			}
			if due != nil {
				e.DueAt = *due
			}
			blocked = append(blocked, blockedKey{e, marks[e.Partition].Position.Ordinal(), keyed})
		}
		return rows.Err()
	}, pgsql.Expand(waitParkedSQL, q.store), ref.Name, ref.Version, q.partitions, q.positions, whole, hashed, hashes, mapping.NewScope(ctx, q.store).Tenant)
	var relevant []blockedKey
	if err == nil {
		relevant, err = q.row.relevant(ctx, db, ref, blocked)
	}
	if err != nil {
		return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	q.onlyForRow = q.onlyForRow || len(relevant) < len(blocked)
	var draining *laggard
	var found *ParkedError
	for _, k := range relevant {
		switch {
		case k.State == string(parking.Draining):
			draining = farther(draining, &laggard{name: ref.Name, version: ref.Version, have: k.Position.Ordinal() - 1})
		case found == nil || found.State == SequenceRetrying && k.State == SequenceParked || found.Sequence == k.Sequence && !k.WaitsAt.IsZero():
			found = k.ParkedError
		}
	}
	if found == nil {
		return draining, nil
	}
	// There is no row if the dead letter was closed meanwhile.
	position := found.Position.Ordinal()
	err = queryByIndex(ctx, db, scanInto(&found.Letter, &position), pgsql.Expand(openLetterSQL, q.store), ref.Name, ref.Version, found.topic, found.Sequence)
	if err != nil {
		return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	found.Position = eventstore.PositionAt(position)
	return nil, found
}
