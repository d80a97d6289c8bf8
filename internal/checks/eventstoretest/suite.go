package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"

	"github.com/google/uuid"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Open returns an empty store. If the store needs closing, Open registers that with t.Cleanup.
type Open func(t testing.TB) ability.Store

// Log reads a store's events in pages and waits for new ones, as consumers do.
type Log interface {
	ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error)
	Wait(ctx context.Context, after eventstore.Position) error
}

// topic is one part of the suite. Each store that it opens is verified with Check when the opening test ends.
type topic func(t *testing.T, open Open)

// Run runs the conformance suite against the stores that open returns. logOf returns the log of such a store, and is
// nil for the memory store, which has no consumers.
// The topics run as parallel subtests.
func Run(t *testing.T, open Open, logOf func(eventstore.Store) Log) {
	t.Helper()
	checked := func(t testing.TB) ability.Store {
		t.Helper()
		store := open(t)
		t.Cleanup(func() { Check(t, store) })
		return store
	}
	topics := map[string]topic{
		"Append":           testAppend,
		"ExpectedVersions": testExpectedVersions,
		"SeveralStreams":   testSeveralStreams,
		"Conflicts":        testConflicts,
		"Repeated":         testRepeated,
		"RepeatWindow":     testRepeatWindow,
		"Metadata":         testMetadata,
		"Invalid":          testInvalid,
		"Sizes":            testSizes,
		"ReadStream":       testReadStream,
		"ReadAll":          testReadAll,
		"Pages":            testPages,
		"Immutable":        testImmutable,
		"Cancelled":        testCancelled,
		"Races":            testRaces,
		"WriteSkew":        testWriteSkew,
		"ManyWriters":      testManyWriters,
		"Watched":          testWatched,
		"Model":            testModel,
		"Once":             testOnce,
		"OnceRaces":        testOnceRaces,
		"Locked":           testLocked,
		"LockedRaces":      testLockedRaces,
	}
	if logOf != nil {
		topics["Log"] = func(t *testing.T, open Open) { testLog(t, open, logOf) }
		topics["LogConcurrent"] = func(t *testing.T, open Open) { testLogConcurrent(t, open, logOf) }
	}
	for name, test := range topics {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, checked)
		})
	}
}

// reducedRounds scales n like testscale.N, but divides the result by five below full size. It suits tests that expose a
// fault within a few rounds and run against many store configurations.
func reducedRounds(n int) int {
	if testscale.Factor() >= 1 {
		return testscale.N(n)
	}
	return max(8, testscale.N(n)/5)
}

// newStream returns a unique stream ID.
func newStream(category string) eventstore.StreamID {
	return eventstore.NewStreamID(category, uuid.NewString())
}

func event(eventType, data string) eventstore.EventData {
	return eventstore.EventData{Type: eventType, Data: []byte(data)}
}

// events returns n events with the payloads "1", "2" and so on.
func events(eventType string, n int) []eventstore.EventData {
	list := make([]eventstore.EventData, n)
	for i := range list {
		list[i] = event(eventType, fmt.Sprint(i+1))
	}
	return list
}

func mustAppend(t testing.TB, store eventstore.Appender, writes ...eventstore.Write) eventstore.AppendResult {
	t.Helper()
	result, err := store.Append(context.Background(), writes...)
	if err != nil {
		t.Fatalf("append: %v", err)
	}
	return result
}

func readStream(t testing.TB, store eventstore.StreamReader, id eventstore.StreamID, r eventstore.Range) []eventstore.RecordedEvent {
	t.Helper()
	return collect(t, store.ReadStream(context.Background(), id, r))
}

func readAll(t testing.TB, store eventstore.AllReader, after eventstore.Position, f eventstore.Filter) []eventstore.RecordedEvent {
	t.Helper()
	return collect(t, store.ReadAll(context.Background(), after, f))
}

// collect returns the events of a read, and fails the test if it yields an error.
func collect(t rapid.TB, read iter.Seq2[eventstore.RecordedEvent, error]) []eventstore.RecordedEvent {
	t.Helper()
	var list []eventstore.RecordedEvent
	for e, err := range read {
		if err != nil {
			t.Fatalf("read events: %v", err)
		}
		list = append(list, e)
	}
	return list
}

func wantLength(t *testing.T, store eventstore.StreamReader, id eventstore.StreamID, want int) {
	t.Helper()
	if n := len(readStream(t, store, id, eventstore.Range{})); n != want {
		t.Errorf("stream %q has %d events, want %d", id, n, want)
	}
}

func wantLogLength(t *testing.T, store eventstore.AllReader, f eventstore.Filter, want int) {
	t.Helper()
	if n := len(readAll(t, store, eventstore.Position{}, f)); n != want {
		t.Errorf("the log has %d events that match %+v, want %d", n, f, want)
	}
}

// wantOneError checks that a read yields exactly once, with no event and an error that matches want.
func wantOneError(t *testing.T, name string, read iter.Seq2[eventstore.RecordedEvent, error], want error) {
	t.Helper()
	yields := 0
	for e, err := range read {
		yields++
		if !errors.Is(err, want) || e.Version != 0 {
			t.Errorf("%s yielded %+v, %v, want %v", name, e, err, want)
		}
	}
	if yields != 1 {
		t.Errorf("%s yielded %d times, want one error", name, yields)
	}
}

func payloads(list []eventstore.RecordedEvent) []string {
	texts := make([]string, len(list))
	for i, e := range list {
		texts[i] = string(e.Data)
	}
	return texts
}
