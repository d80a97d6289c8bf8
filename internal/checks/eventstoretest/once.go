package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// newClaim returns a claim with a unique idempotency key.
func newClaim() eventstore.Claim {
	return eventstore.Claim{Scope: "tenant/actor", Key: uuid.NewString(), Request: []byte("withdraw 5"), Call: uuid.New()}
}

// retryOf returns the claim of a client's retry of c: the same key and request, but a new Call.
func retryOf(c eventstore.Claim) eventstore.Claim {
	c.Call = uuid.New()
	return c
}

func doneOutcome(result string) eventstore.Outcome {
	return eventstore.Outcome{Result: []byte(result), ContentType: "text/plain"}
}

func mustAppendOnce(t *testing.T, store eventstore.OnceAppender, c eventstore.Claim, o eventstore.Outcome, writes ...eventstore.Write) eventstore.Outcome {
	t.Helper()
	got, err := store.AppendOnce(context.Background(), c, o, writes...)
	if err != nil {
		t.Fatalf("append once: %v", err)
	}
	return got
}

// wantRepeat checks that got equals first, except that Repeated is set.
func wantRepeat(t *testing.T, first, got eventstore.Outcome) {
	t.Helper()
	first.Repeated = true
	tokens := cmp.Comparer(func(a, b eventstore.Token) bool { return a.String() == b.String() })
	if diff := cmp.Diff(first, got, tokens); diff != "" {
		t.Errorf("the repeated outcome differs from the first (-want +got):\n%s", diff)
	}
}

func wantStoredOutcome(t *testing.T, store eventstore.OnceAppender, c eventstore.Claim, first eventstore.Outcome) {
	t.Helper()
	got, found, err := store.FirstOutcome(context.Background(), retryOf(c))
	if err != nil || !found {
		t.Fatalf("FirstOutcome found no outcome (error %v)", err)
	}
	wantRepeat(t, first, got)
}

func wantNoOutcome(t *testing.T, store eventstore.OnceAppender, c eventstore.Claim) {
	t.Helper()
	if got, found, err := store.FirstOutcome(context.Background(), c); found || err != nil || got.Token.String() != (eventstore.Token{}).String() {
		t.Errorf("key %q: FirstOutcome returned %+v, %v, want no outcome", c.Key, got, err)
	}
}

func testOnce(t *testing.T, open Open) {
	store := open(t)

	t.Run("a retry returns the first outcome", func(t *testing.T) {
		a, b, checked := newStream("once"), newStream("once"), newStream("once")
		mustAppend(t, store, eventstore.To(a, eventstore.NoStream, event("once.before", "0")))
		writes := []eventstore.Write{
			eventstore.To(a, eventstore.Exactly(1), events("once.happened", 2)...), eventstore.Check(checked, eventstore.NoStream),
			eventstore.To(b, eventstore.NoStream, event("once.happened", "3")),
		}
		c := newClaim()
		wantNoOutcome(t, store, c)
		first := mustAppendOnce(t, store, c, doneOutcome("ok"), writes...)
		if first.Repeated || first.Kind != eventstore.OutcomeDone || string(first.Result) != "ok" || first.ContentType != "text/plain" || first.At.IsZero() {
			t.Errorf("got %+v, want a new, successful outcome with the given result", first)
		}
		if diff := cmp.Diff([]eventstore.OutcomeStream{{Stream: a, Version: 3, Events: 2}, {Stream: checked}, {Stream: b, Version: 1, Events: 1}}, first.Streams); diff != "" {
			t.Error(diff)
		}
		wantToken(t, store, eventstore.AppendResult{Versions: Versions(first), Token: first.Token}, a, b)
		if at := readStream(t, store, b, eventstore.Range{})[0].RecordedAt; !at.Equal(first.RecordedAt) {
			t.Errorf("the event has RecordedAt %v, but the outcome has %v", at, first.RecordedAt)
		}
		mustAppend(t, store, eventstore.To(a, eventstore.Exactly(3), event("once.after", "4"))) // must not affect the stored outcome
		wantStoredOutcome(t, store, c, first)
		wantRepeat(t, first, mustAppendOnce(t, store, retryOf(c), doneOutcome("other"), writes...))
		wantRepeat(t, first, mustAppendOnce(t, store, retryOf(c), doneOutcome("other"), eventstore.To(b, eventstore.Exactly(1), event("once.happened", "again"))))
		wantRepeat(t, first, mustAppendOnce(t, store, retryOf(c), eventstore.Outcome{Kind: eventstore.OutcomeRefused}))
		wantPayloads(t, readStream(t, store, a, eventstore.Range{}), "0", "1", "2", "4")
		wantPayloads(t, readStream(t, store, b, eventstore.Range{}), "3")
	})

	t.Run("without events", func(t *testing.T) {
		id := newStream("once")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("once.happened", 2)...))
		for name, o := range map[string]eventstore.Outcome{
			"refused": {Kind: eventstore.OutcomeRefused, Code: "funds", Text: "not enough\n„Geld“", Result: []byte{0, 255}},
			"expired": {Kind: eventstore.OutcomeExpired},
			"done":    {Result: []byte("nothing to do")},
			"empty":   {Result: []byte{}},
		} {
			for _, writes := range [][]eventstore.Write{nil, {eventstore.Check(id, eventstore.Exactly(2))}} {
				c := newClaim()
				first := mustAppendOnce(t, store, c, o, writes...)
				if first.Kind != o.Kind || first.Repeated || !first.Token.IsZero() || !first.RecordedAt.IsZero() || first.At.IsZero() || len(first.Streams) != len(writes) {
					t.Errorf("%s: got %+v, want a new outcome of the same kind without events", name, first)
				}
				wantStoredOutcome(t, store, c, first)
				wantRepeat(t, first, mustAppendOnce(t, store, retryOf(c), doneOutcome("x"), eventstore.To(id, eventstore.Exactly(2), event("once.happened", "3"))))
			}
		}
		// Without writes, Outcome.Streams is stored as given. It lists the streams that the command read.
		c, read := newClaim(), []eventstore.OutcomeStream{{Stream: id, Version: 1}, {Stream: newStream("once")}}
		first := mustAppendOnce(t, store, c, eventstore.Outcome{Streams: read})
		if diff := cmp.Diff(read, first.Streams); diff != "" {
			t.Error(diff)
		}
		wantStoredOutcome(t, store, c, first)
		for _, s := range []eventstore.OutcomeStream{{Stream: id, Version: 1, Events: 1}, {Stream: id, Version: -1}, {}} {
			if _, err := store.AppendOnce(context.Background(), newClaim(), eventstore.Outcome{Streams: []eventstore.OutcomeStream{s}}); !errors.Is(err, eventstore.ErrInvalid) {
				t.Errorf("outcome stream %+v: got %v, want ErrInvalid", s, err)
			}
		}
		wantLength(t, store, id, 2)
	})

	t.Run("key reused for a different request", func(t *testing.T) {
		id, c := newStream("once"), newClaim()
		mustAppendOnce(t, store, c, doneOutcome(""), eventstore.To(id, eventstore.NoStream, event("once.happened", "1")))
		for _, request := range []string{"", "withdraw 6", "withdraw 5 "} {
			other := c // even Call is the same
			other.Request = []byte(request)
			_, err := store.AppendOnce(context.Background(), other, doneOutcome(""), eventstore.To(id, eventstore.Exactly(1), event("once.happened", "2")))
			_, found, firstErr := store.FirstOutcome(context.Background(), other)
			for _, err := range []error{err, firstErr} {
				var reused *eventstore.ReusedKeyError
				if !errors.As(err, &reused) || reused.Key != c.Key || reused.Scope != c.Scope || eventstore.IsRetryable(err) {
					t.Errorf("request %q: got %v, want a ReusedKeyError", request, err)
				}
			}
			if found {
				t.Error("FirstOutcome returned the outcome of a different request")
			}
		}
		wantPayloads(t, readStream(t, store, id, eventstore.Range{}), "1")
	})

	t.Run("a conflict stores nothing", func(t *testing.T) {
		a, b := newStream("once"), newStream("once")
		mustAppend(t, store, eventstore.To(a, eventstore.NoStream, events("once.happened", 3)...))
		for name, writes := range map[string][]eventstore.Write{
			"one":         {eventstore.To(a, eventstore.Exactly(2), event("once.happened", "x"))}, // would end at the stream's current version
			"ahead":       {eventstore.To(a, eventstore.Exactly(4), event("once.happened", "x"))},
			"new":         {eventstore.To(a, eventstore.NoStream, events("once.happened", 3)...)},
			"missing":     {eventstore.To(b, eventstore.Exactly(1), event("once.happened", "x"))},
			"several":     {eventstore.To(b, eventstore.NoStream, event("once.happened", "x")), eventstore.To(a, eventstore.Exactly(2), event("once.happened", "x"))},
			"checked":     {eventstore.To(b, eventstore.NoStream, event("once.happened", "x")), eventstore.Check(a, eventstore.Exactly(2))},
			"check alone": {eventstore.Check(a, eventstore.Exactly(2))},
			"check new":   {eventstore.Check(a, eventstore.NoStream)},
		} {
			c := newClaim()
			_, err := store.AppendOnce(context.Background(), c, doneOutcome(""), writes...)
			var conflict *eventstore.ConflictError
			if !errors.As(err, &conflict) {
				t.Errorf("%s: got %v, want a conflict", name, err)
			}
			wantNoOutcome(t, store, c)
			// The key is still free for a retry.
			first := mustAppendOnce(t, store, retryOf(c), doneOutcome(name), eventstore.Check(a, eventstore.Exactly(3)))
			wantStoredOutcome(t, store, c, first)
		}
		wantLength(t, store, a, 3)
		wantLength(t, store, b, 0)
	})

	t.Run("retry within one call", func(t *testing.T) {
		id, c := newStream("once"), newClaim()
		write := eventstore.To(id, eventstore.NoStream, event("once.happened", "1"))
		first := mustAppendOnce(t, store, c, doneOutcome("ok"), write)
		got := mustAppendOnce(t, store, c, doneOutcome("ok"), write)
		if got.Repeated {
			t.Error("a retry with the same Call is marked Repeated")
		}
		got.Repeated = true
		wantRepeat(t, first, got)
		if got, found, err := store.FirstOutcome(context.Background(), c); err != nil || !found || got.Repeated {
			t.Errorf("FirstOutcome with the same Call = %+v, %t, %v, want it found and not Repeated", got, found, err)
		}
		anonymous := eventstore.Claim{Key: uuid.NewString()}
		mustAppendOnce(t, store, anonymous, doneOutcome(""))
		if got := mustAppendOnce(t, store, anonymous, doneOutcome("")); !got.Repeated {
			t.Error("a retry with a zero Call is not marked Repeated")
		}
		wantPayloads(t, readStream(t, store, id, eventstore.Range{}), "1")
	})

	t.Run("keys and scopes", func(t *testing.T) {
		prefix := uuid.NewString()
		for i, parts := range [][2]string{
			{"a", "bc"}, {"ab", "c"}, {"abc", "c"}, {"", "abc"}, {"'; DROP TABLE outcomes; --", `"\`}, {"ä", "\u2028"}, {"a", "Bc"},
			{strings.Repeat("s", 200-len(prefix)), strings.Repeat("k", 255)}, {strings.Repeat("s", 200-len(prefix)), strings.Repeat("k", 254)},
		} {
			c := eventstore.Claim{Scope: prefix + parts[0], Key: parts[1]}
			wantNoOutcome(t, store, c)
			first := mustAppendOnce(t, store, c, doneOutcome(fmt.Sprint(i)))
			if first.Repeated || string(first.Result) != fmt.Sprint(i) {
				t.Errorf("scope and key %q returned the outcome of another key: %+v", parts, first)
			}
			wantStoredOutcome(t, store, c, first)
		}
		for _, c := range []eventstore.Claim{
			{}, {Scope: "s"}, {Key: "a\x00b"}, {Key: "\xff"}, {Key: strings.Repeat("k", 256)}, {Scope: "\x00", Key: "k"}, {Scope: "\xc3", Key: "k"},
			{Scope: strings.Repeat("s", 201), Key: "k"},
		} {
			_, err := store.AppendOnce(context.Background(), c, doneOutcome(""))
			_, _, firstErr := store.FirstOutcome(context.Background(), c)
			_, holdErr := store.HoldKey(context.Background(), c)
			lockErr := store.WithStreamsLocked(context.Background(), &c, nil, func(context.Context, eventstore.LockedStreams) error { return nil })
			for i, err := range []error{err, firstErr, holdErr, lockErr} {
				if !errors.Is(err, eventstore.ErrInvalid) {
					t.Errorf("key %q in scope %q, call %d: got %v, want ErrInvalid", c.Key, c.Scope, i, err)
				}
			}
		}
		if _, err := store.AppendOnce(context.Background(), newClaim(), doneOutcome(""), eventstore.To(newStream("once"), eventstore.AnyVersion, event("once.happened", ""))); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("AnyVersion: got %v, want ErrInvalid", err)
		}
	})

	t.Run("results are copied", func(t *testing.T) {
		c, result := newClaim(), []byte("ok")
		mustAppendOnce(t, store, c, eventstore.Outcome{Result: result})
		result[0] = 'x'
		for range 2 {
			got, _, err := store.FirstOutcome(context.Background(), c)
			if err != nil || string(got.Result) != "ok" {
				t.Fatalf("got result %q (error %v), want it unchanged", got.Result, err)
			}
			got.Result[0] = 'y'
		}
	})
}

// Versions returns the version of each stream after the command that has the outcome o.
func Versions(o eventstore.Outcome) map[eventstore.StreamID]eventstore.Version {
	versions := make(map[eventstore.StreamID]eventstore.Version, len(o.Streams))
	for _, s := range o.Streams {
		versions[s.Stream] = s.Version
	}
	return versions
}
