package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

// testExpectedVersions tries every kind of expected version on streams of three lengths. It appends with and without
// events, and with and without a second stream, because stores use different code paths for these cases.
func testExpectedVersions(t *testing.T, open Open) {
	store := open(t)
	expectations := []eventstore.ExpectedVersion{
		eventstore.NoStream, eventstore.Exactly(1), eventstore.Exactly(2), eventstore.Exactly(3), eventstore.StreamExists, eventstore.AnyVersion,
	}
	for length := range 3 {
		for _, expected := range expectations {
			for _, n := range []int{0, 1, 2} {
				for _, withOther := range []bool{false, true} {
					name := fmt.Sprintf("%d events, expect %s, append %d, second stream %v", length, expected, n, withOther)
					t.Run(name, func(t *testing.T) { checkExpectedVersion(t, store, length, expected, n, withOther) })
				}
			}
		}
	}

	t.Run("a check does not create the stream", func(t *testing.T) {
		id := newStream("refused")
		for _, expected := range []eventstore.ExpectedVersion{eventstore.StreamExists, eventstore.Exactly(1)} {
			wantConflict(t, store, id, expected, 0, eventstore.Check(id, expected))
		}
		mustAppend(t, store, eventstore.Check(id, eventstore.AnyVersion))
		mustAppend(t, store, eventstore.Check(id, eventstore.NoStream))
		wantConflict(t, store, id, eventstore.StreamExists, 0, eventstore.To(id, eventstore.StreamExists, event("refused.happened", "x")))
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("refused.happened", "x")))
	})
}

func checkExpectedVersion(t *testing.T, store eventstore.Store, length int, expected eventstore.ExpectedVersion, n int, withOther bool) {
	id, other := newStream("claim"), newStream("claim")
	if length > 0 {
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("claim.before", length)...))
	}
	writes := []eventstore.Write{eventstore.To(id, expected, events("claim.after", n)...)}
	if withOther {
		writes = append(writes, eventstore.To(other, eventstore.NoStream, events("claim.beside", 1)...))
	}
	actual := eventstore.Version(length)
	if !expected.Holds(actual) {
		wantConflict(t, store, id, expected, actual, writes...)
		wantLength(t, store, id, length)
		wantLength(t, store, other, 0)
		return
	}
	result := mustAppend(t, store, writes...)
	want := map[eventstore.StreamID]eventstore.Version{id: actual + eventstore.Version(n)}
	if withOther {
		want[other] = 1
	}
	wantVersions(t, result, want)
	wantLength(t, store, id, length+n)
	onlyChecked := n == 0 && !withOther
	if result.Token.IsZero() != onlyChecked || result.RecordedAt.IsZero() != onlyChecked || result.Repeated {
		t.Errorf("got %+v, want a new result that has a token and a time only if events were appended", result)
	}
}

// wantConflict checks that appending writes fails with a ConflictError for stream id.
func wantConflict(
	t *testing.T, store eventstore.Store, id eventstore.StreamID, expected eventstore.ExpectedVersion, actual eventstore.Version,
	writes ...eventstore.Write,
) {
	t.Helper()
	result, err := store.Append(context.Background(), writes...)
	var conflict *eventstore.ConflictError
	if !errors.As(err, &conflict) || !errors.Is(err, eventstore.ErrConflict) || !eventstore.IsRetryable(err) {
		t.Fatalf("append returned %v, want a ConflictError", err)
	}
	if conflict.Stream != id || conflict.Expected != expected || conflict.Actual != actual {
		t.Errorf("got conflict %v, want stream %q, expected %s, actual %d", conflict, id, expected, actual)
	}
	if len(result.Versions) != 0 || !result.Token.IsZero() || result.Repeated {
		t.Errorf("a rejected append returned %+v, want a zero result", result)
	}
}

// testConflicts checks the contents of conflict errors. A store must return a ConflictError, however it detected the
// conflict.
func testConflicts(t *testing.T, open Open) {
	store := open(t)

	t.Run("names the first failed expectation", func(t *testing.T) {
		a, b, c := newStream("c"), newStream("b"), newStream("a")
		mustAppend(t, store, eventstore.To(a, eventstore.NoStream, events("x", 1)...), eventstore.To(b, eventstore.NoStream, events("x", 2)...))
		wantConflict(t, store, b, eventstore.Exactly(1), 2,
			eventstore.To(a, eventstore.Exactly(1), events("x", 1)...),
			eventstore.Check(b, eventstore.Exactly(1)),
			eventstore.To(c, eventstore.StreamExists, events("x", 1)...))
		wantConflict(t, store, c, eventstore.StreamExists, 0,
			eventstore.To(c, eventstore.StreamExists, events("x", 1)...),
			eventstore.Check(b, eventstore.Exactly(1)))
	})

	t.Run("message names the stream and versions", func(t *testing.T) {
		id := eventstore.NewStreamID("account", "conflict-text")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("x", 4)...))
		err := mustReject(t, store, eventstore.To(id, eventstore.Exactly(3), events("x", 1)...))
		for _, part := range []string{`"account-conflict-text"`, "expected version 3", "found version 4"} {
			if !strings.Contains(err.Error(), part) {
				t.Errorf("error %q does not contain %q", err, part)
			}
		}
	})

	t.Run("different event types conflict too", func(t *testing.T) { // testRaces covers the concurrent case
		id := newStream("typed")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("typed.created", "")))
		mustAppend(t, store, eventstore.To(id, eventstore.Exactly(1), event("typed.renamed", "")))
		wantConflict(t, store, id, eventstore.Exactly(1), 2, eventstore.To(id, eventstore.Exactly(1), event("typed.deactivated", "")))
	})

	t.Run("expected version ahead of the stream", func(t *testing.T) {
		id := newStream("future")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("x", 1)...))
		wantConflict(t, store, id, eventstore.Exactly(1<<62), 1, eventstore.To(id, eventstore.Exactly(1<<62), events("x", 1)...))
	})

	t.Run("stream is writable after a conflict", func(t *testing.T) {
		id := newStream("after")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("x", 1)...))
		for range 3 {
			wantConflict(t, store, id, eventstore.NoStream, 1, eventstore.To(id, eventstore.NoStream, events("x", 1)...))
		}
		mustAppend(t, store, eventstore.To(id, eventstore.Exactly(1), events("x", 1)...))
	})
}

// mustReject appends writes, requires the append to fail, and returns its error.
func mustReject(t *testing.T, store eventstore.Store, writes ...eventstore.Write) error {
	t.Helper()
	_, err := store.Append(t.Context(), writes...)
	if err == nil {
		t.Fatal("append succeeded, want an error")
	}
	return err
}
