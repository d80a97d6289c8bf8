package projection

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// blockKey inserts the rows that a worker writes when event e fails.
func (w *fixture) blockKey(name string, e eventstore.RecordedEvent, state string, due time.Time) (letter uuid.UUID) {
	w.t.Helper()
	w.exec(`INSERT INTO daybook.parked (consumer, version, sequence, partition, state, due_at, first_position, last_position)
		VALUES ($1, 1, $2, $3, $4, nullif($5, '0001-01-01 00:00:00+00'::timestamptz), $6, $6)`,
		name, e.PartitionKey, e.Partition, state, due, e.Position.Ordinal())
	letter = uuid.New()
	if state == "draining" {
		return letter
	}
	w.exec(`INSERT INTO daybook.letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors,
		first_errors, first_failed_at, last_failed_at, handler, program, id, type, schema_version, flags, content_type, tenant, correlation_id,
		causation_id, actor, headers, data, recorded_at)
		VALUES ($1, $2, 1, $3, $4, $5, $6, 'transient', 1, 1, 'f', '{}', '{}', now(), now(), 'h', 'p', $1, 't', 1, 0, '', '', '', '', '', '', '', now())`,
		letter, name, e.PartitionKey, e.Partition, e.Position.Ordinal(), state)
	return letter
}

// appendWithKey appends one event and returns it as recorded, with its token.
func (w *fixture) appendWithKey(id, key string) (eventstore.RecordedEvent, eventstore.Token) {
	w.t.Helper()
	r, err := w.store.Append(w.t.Context(), eventstore.Write{Stream: stream(id), Expected: eventstore.AnyVersion, Events: encode(w.t, added{1}), PartitionKey: key})
	if err != nil {
		w.t.Fatal(err)
	}
	var last eventstore.RecordedEvent
	for e, err := range w.store.ReadStream(w.t.Context(), stream(id), eventstore.Range{}) {
		if err != nil {
			w.t.Fatal(err)
		}
		last = e
	}
	return last, r.Token
}

// A blocked key affects a token if it failed at or below the token in the same partition, and the key is, or may
// include, one of the token's streams.
func TestBlockedKeyAffectsOnlyRelatedTokens(t *testing.T) {
	t.Parallel()
	v := counts("concerned")
	w := newFixture(t, v)
	before, beforeToken := w.appendWithKey("a", "")
	a, aToken := w.appendWithKey("a", "")
	// Add another stream in the same partition, and streams whose partition key looks like a stream ID.
	var neighbour eventstore.RecordedEvent
	var neighbourToken eventstore.Token
	for i := 0; neighbour.Partition != a.Partition || neighbourToken.IsZero(); i++ {
		neighbour, neighbourToken = w.appendWithKey(fmt.Sprint("n", i), "")
	}
	keyed, keyedToken := w.appendWithKey("kept", "owner-1")
	_, otherToken := w.appendWithKey("also_kept", "owner-1")
	w.exec("UPDATE daybook.segments SET floor = 1000000")
	any := eventstore.MakeToken(aToken.Epoch(), eventstore.Mark{Partition: a.Partition, Position: a.Position})
	both, err := neighbourToken.Merge(aToken)
	if err != nil {
		t.Fatal(err)
	}
	met := func(when string, token eventstore.Token) {
		t.Helper()
		if err := w.waiter().WaitFor(t.Context(), token, v); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	refused := func(when string, token eventstore.Token) *ParkedError {
		t.Helper()
		return mustBe[*ParkedError](t, w.waiter().WaitFor(t.Context(), token, v))
	}
	for _, token := range []eventstore.Token{beforeToken, aToken, neighbourToken, keyedToken, any, both} {
		met("no key is blocked", token)
	}

	letter := w.blockKey("concerned", a, "parked", time.Time{})
	e := refused("the event itself", aToken)
	if e.Projection != "concerned" || e.Version != 1 || e.Sequence != "test-a" || e.Letter != letter || e.State != SequenceParked ||
		e.Position != a.Position || e.Partition != a.Partition || time.Since(e.Since) > time.Minute || !e.DueAt.IsZero() {
		t.Errorf("got %+v, want the details of the blocked event", e)
	}
	if !errors.Is(e, ErrParked) || !strings.Contains(e.Error(), letter.String()) || !strings.Contains(e.Error(), `"test-a"`) {
		t.Errorf("got %v, want ErrParked with the key and the dead letter ID", e)
	}
	refused("any stream", any)
	refused("merged token", both)
	met("another stream of the partition", neighbourToken)
	met("another partition", keyedToken)
	met("an earlier event", beforeToken)
	if before.Position.Compare(a.Position) >= 0 {
		t.Fatal("the positions are not ascending")
	}

	// An explicit partition key does not identify its streams, so it affects all tokens of its partition.
	w.exec("DELETE FROM daybook.parked")
	w.blockKey("concerned", keyed, "parked", time.Time{})
	if keyed.PartitionKey != "owner-1" {
		t.Fatalf("got partition key %q, want owner-1", keyed.PartitionKey)
	}
	refused("the stream", keyedToken)
	refused("another stream of the key", otherToken)
	met("another partition", aToken)

	w.exec("DELETE FROM daybook.parked")
	free := neighbour
	free.PartitionKey = "no stream"
	w.blockKey("concerned", free, "parked", time.Time{})
	refused("a key that is not a stream ID", neighbourToken)
	met("a token below the failed event", aToken)
}

// A retrying key ends a wait immediately and reports the time of the next retry. A draining key is waited for.
func TestWaitOnRetryingAndDrainingKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("states")
	w := newFixture(t, v)
	e, token := w.appendWithKey("a", "")
	w.exec("UPDATE daybook.segments SET floor = 1000000")
	due := time.Now().Add(time.Hour)
	w.blockKey("states", e, "retrying", due)
	got := mustBe[*ParkedError](t, w.waitBriefly(token, v))
	if got.State != SequenceRetrying || got.DueAt.Sub(due).Abs() > time.Millisecond {
		t.Errorf("got %+v, want an error with the due time", got)
	}
	if after := got.RetryAfter(due.Add(-20 * time.Second)); after.Round(time.Second) != 20*time.Second {
		t.Errorf("RetryAfter = %v, want 20s", after)
	}
	if after := got.RetryAfter(due.Add(time.Hour)); after != time.Second {
		t.Errorf("overdue: RetryAfter = %v, want 1s", after)
	}
	if after := (&ParkedError{State: SequenceParked}).RetryAfter(due); after != time.Minute {
		t.Errorf("parked: RetryAfter = %v, want 1m", after)
	}

	// A lenient read returns the current row, and a strict read returns the error.
	w.exec(`INSERT INTO readmodels.states_v1 (key, sum, events, last) VALUES ('a', 7, 1, 1)`)
	if row, err := v.Get(t.Context(), w.pool, "a", AtLeast(token), Lenient()); err != nil || row.Sum != 7 {
		t.Errorf("lenient read: got %+v, %v; want the sum 7", row, err)
	}
	if _, err := v.Get(t.Context(), w.pool, "a", AtLeast(token)); !errors.Is(err, ErrParked) {
		t.Errorf("strict read: got %v, want ErrParked", err)
	}
	tx, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	if _, err := v.Get(t.Context(), tx, "a", AtLeast(token)); !errors.Is(err, ErrParked) {
		t.Errorf("in a transaction: got %v, want ErrParked", err)
	}
	if row, err := v.Get(t.Context(), tx, "a"); err != nil || row.Sum != 7 {
		t.Errorf("in a transaction after ErrParked: got %+v, %v; want the sum 7", row, err)
	}

	w.exec("UPDATE daybook.parked SET state = 'draining', due_at = NULL")
	ctx, cancel := backoff.WithSoftTimeout(t.Context(), 100*time.Millisecond) // the first poll may take longer
	defer cancel()
	stale := mustBe[*StaleError](t, w.waiter().WaitFor(ctx, token, v))
	if stale.Have.Ordinal() != e.Position.Ordinal()-1 {
		t.Errorf("got %+v, want Have just before the blocked event", stale)
	}
	if row, err := v.Get(t.Context(), w.pool, "a", AtLeast(token), Within(50*time.Millisecond), Lenient()); err != nil || row.Sum != 7 {
		t.Errorf("lenient read: got %+v, %v; want the sum 7", row, err)
	}
	ended := make(chan error, 1)
	go func() { ended <- w.waiter().WaitFor(t.Context(), token, v) }()
	w.exec("DELETE FROM daybook.parked")
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(waitTimeout):
		t.Error("the wait did not end when the key was released")
	}
}
