package projectiontest

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/projection"
)

// RecordedAt is the timestamp of every event in a scenario.
var RecordedAt = time.Date(2024, time.February, 29, 12, 0, 0, 0, time.UTC)

// catchUpTimeout limits how long a scenario waits for the view to catch up.
const catchUpTimeout = 30 * time.Second

// Events holds events of one stream. Create it with [In].
type Events struct {
	stream   string
	payloads []any
}

// In assigns events to a stream, such as "account-ada". Each event is a payload or an [eventstore.EventData]. Use
// EventData for an event as earlier code stored it; it passes through the upcasters.
func In(stream string, events ...any) Events { return Events{stream, events} }

// Fold applies the events to v in memory and returns the resulting rows.
func Fold[K comparable, S any](t testing.TB, v projection.View[K, S], events ...Events) map[K]S {
	t.Helper()
	if _, err := projector.Inspect(v); err != nil {
		t.Fatal(err)
	}
	var h history
	for _, e := range events {
		h.add(t, v.Catalog(), e)
	}
	rows, err := v.Replay(func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, e := range h.all {
			if !yield(e, nil) {
				return
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	checkReplays(t, new(replaycheck.Series), v, &h, replaycheck.Capture(rows))
	return rows
}

// Scenario tests a view on PostgreSQL. It feeds events from memory and appends nothing to the log, so there are no
// tokens for [projection.AtLeast]. Use it only from the test's goroutine.
type Scenario[K comparable, S any] struct {
	t    testing.TB
	pool *pgxpool.Pool
	view projection.View[K, S]
	h    history

	replays replaycheck.Series
}

// For installs v and returns a scenario for it. The database must be migrated and must not be shared with other tests.
func For[K comparable, S any](t testing.TB, pool *pgxpool.Pool, v projection.View[K, S]) *Scenario[K, S] {
	t.Helper()
	if err := projector.Install(t.Context(), pool, v); err != nil {
		t.Fatal(err)
	}
	return &Scenario[K, S]{t: t, pool: pool, view: v}
}

// Given adds events to a stream, such as "account-ada". It accepts the same events as [In].
func (s *Scenario[K, S]) Given(stream string, events ...any) *Scenario[K, S] {
	s.t.Helper()
	s.h.add(s.t, s.view.Catalog(), In(stream, events...))
	return s
}

// Then applies the events given since the previous call, and fails the test unless the view has exactly the rows in
// want.
func (s *Scenario[K, S]) Then(want map[K]S) *Scenario[K, S] {
	s.t.Helper()
	if err := s.apply(); err != nil {
		s.t.Fatal(err)
	}
	got := map[K]S{}
	for r, err := range s.view.All(s.t.Context(), s.pool) {
		if err != nil {
			s.t.Fatal(err)
		}
		got[r.Key] = r.State
	}
	for _, line := range compare(got, want) {
		s.t.Error(line)
	}
	checkReplays(s.t, &s.replays, s.view, &s.h, replaycheck.Image{})
	return s
}

// apply runs the view until it has applied all events or has stopped.
func (s *Scenario[K, S]) apply() error {
	end := make(chan struct{}, 1)
	r, err := projector.NewRunner(s.pool, source{&s.h, end}, projection.Config{Attempts: 1, OnFailure: projection.Stop}, s.view)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), catchUpTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	err = s.awaitCatchUp(ctx, r, end, done)
	cancel()
	if err == nil {
		err = <-done
	}
	return err
}

func (s *Scenario[K, S]) awaitCatchUp(ctx context.Context, r projector.Runner, end <-chan struct{}, done chan error) error {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	ref := s.view.ConsumerRef()
	for {
		part := r.Health(ctx).Parts[0]
		if part.State == "stopped" {
			return fmt.Errorf("projectiontest: %s", part.Reason)
		}
		progress.Refresh(ctx, s.pool, ref.Store, ref.Name)
		found, err := progress.Read(ctx, s.pool, progress.Query{Schema: ref.Store, Names: []string{ref.Name}, Version: ref.Version})
		if err == nil && len(found) > 0 && len(found[0].Segments) > 0 && found[0].Slowest().Checkpoint >= s.h.end().Ordinal() {
			return nil
		}
		select {
		case err := <-done:
			done <- nil
			return err
		case <-ctx.Done():
			return fmt.Errorf("projectiontest: the view did not catch up within %v: %s %s: %w", catchUpTimeout, part.State, part.Reason, ctx.Err())
		case <-end:
		case <-ticker.C:
		}
	}
}

func compare[K comparable, S any](got, want map[K]S) (lines []string) {
	for k, w := range want {
		switch g, ok := got[k]; {
		case !ok:
			lines = append(lines, fmt.Sprintf("row %v is missing, want %+v", k, w))
		case !reflect.DeepEqual(g, w):
			lines = append(lines, fmt.Sprintf("row %v is %+v, want %+v", k, g, w))
		}
	}
	for k, g := range got {
		if _, ok := want[k]; !ok {
			lines = append(lines, fmt.Sprintf("row %v is %+v, want none", k, g))
		}
	}
	slices.Sort(lines)
	return lines
}

// history is an in-memory event log.
type history struct {
	all      []eventstore.RecordedEvent
	versions map[eventstore.StreamID]eventstore.Version
}

func (h *history) end() eventstore.Position { return eventstore.PositionAt(int64(len(h.all))) }

func (h *history) add(t testing.TB, catalog *eventstore.Catalog, events Events) {
	t.Helper()
	stream, err := eventstore.ParseStreamID(events.stream)
	if err != nil {
		t.Fatal(err)
	}
	if h.versions == nil {
		h.versions = map[eventstore.StreamID]eventstore.Version{}
	}
	for _, payload := range events.payloads {
		data, stored := payload.(eventstore.EventData)
		if !stored {
			data, err = catalog.Encode(payload)
		}
		if err != nil {
			t.Fatal(err)
		}
		h.versions[stream]++
		h.all = append(h.all, eventstore.RecordedEvent{
			EventData: data, Stream: stream, Version: h.versions[stream],
			Position: eventstore.PositionAt(int64(len(h.all) + 1)), PartitionKey: stream.String(), RecordedAt: RecordedAt,
		})
	}
}

// source is the [consumer.Source] of a history. It signals on end when the runner has read all events.
type source struct {
	h   *history
	end chan<- struct{}
}

func (s source) ReadPage(_ context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	page := protocol.Page{Through: after}
	for _, e := range s.h.all[min(int(after.Ordinal()), len(s.h.all)):] {
		if upcast.Selects(f.Types, e.Type, e.Metadata.Headers) {
			if len(page.Events) == limit {
				break
			}
			page.Events = append(page.Events, e)
		}
		page.Through = e.Position
	}
	return page, nil
}

func (s source) Wait(ctx context.Context, after eventstore.Position) error {
	if after.Before(s.h.end()) {
		return nil
	}
	backoff.Wake(s.end)
	<-ctx.Done()
	return ctx.Err()
}
