package eventstoretest

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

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
