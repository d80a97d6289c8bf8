package runtime

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// A local step must not overtake the backlog: the saga's unread events, and the commands in the outbox. Each append reads
// a short backlog whole. Of a long one, the part below the safe head cannot grow, so it is read once and summarized.

const (
	// longBacklog is the number of events or outbox rows from which a summary pays.
	longBacklog = 1000
	// Limits of a summary. Beyond them, the backlog eventually gets too long for local steps.
	maxSummaryEntries = 200_000
	maxSummaryPages   = 256
)

// concerns records what unread events may concern, with the position of the last such event.
type concerns struct {
	keys   map[string]int64    // instance keys
	causes map[uuid.UUID]int64 // the commands that the events may answer
}

func newConcerns() concerns {
	return concerns{keys: map[string]int64{}, causes: map[uuid.UUID]int64{}}
}

// note records an unread event. owner is the step that has appended it in this transaction, or nil.
func (t *txn) note(c concerns, e *eventstore.RecordedEvent, owner *localStep) error {
	if owner == nil && t.local.handled.Contains(e.ID) {
		return nil
	}
	parts, err := t.safeRoute(e)
	for _, part := range parts {
		if owner == nil && part.cause != uuid.Nil {
			c.causes[part.cause] = e.Position.Ordinal()
		}
		for _, key := range part.otherKeys(owner) {
			c.keys[key] = e.Position.Ordinal()
		}
	}
	return err
}

// backlogSummary describes the backlog from some checkpoints up to a position. Transactions share it, so it is never
// changed. The zero value describes nothing.
type backlogSummary struct {
	from  store.Checkpoints
	types []string // the event types that were read
	pages []summaryPage
}

type summaryPage struct {
	through int64
	concerns
	queued map[string][]store.QueuedCommand // by target
	size   int
}

// through returns the position up to which the summary is complete, or 0.
func (s *backlogSummary) through() int64 {
	if len(s.pages) == 0 {
		return 0
	}
	return s.pages[len(s.pages)-1].through
}

// holds reports whether the summary is still true. It is not after a checkpoint was reset, or if the saga reads more types.
func (s *backlogSummary) holds(now store.Checkpoints, types []string) bool {
	return len(s.pages) == 0 ||
		s.from.Log == now.Log && s.from.Events <= now.Events && s.from.Commands <= now.Commands && slices.Equal(s.types, types)
}

// since returns the part of the summary that is still true and needed.
func (s *backlogSummary) since(now store.Checkpoints, types []string) *backlogSummary {
	rest := &backlogSummary{from: now, types: types}
	if s.holds(now, types) {
		rest.pages = slices.DeleteFunc(slices.Clone(s.pages), func(p summaryPage) bool { return p.through <= min(now.Events, now.Commands) })
	}
	return rest
}

func (s *backlogSummary) full() bool {
	entries := 0
	for _, p := range s.pages {
		entries += p.size
	}
	return entries >= maxSummaryEntries || len(s.pages) >= maxSummaryPages
}

// queuedFor returns the summary's commands for the targets.
func (s *backlogSummary) queuedFor(targets []string) (queued []store.QueuedCommand) {
	for _, p := range s.pages {
		for _, target := range targets {
			queued = append(queued, p.queued[target]...)
		}
	}
	return queued
}

// summarize extends the summary to the safe head, as far as its limits and the transaction's time allow.
func (t *txn) summarize(ctx context.Context, tx pgx.Tx) error {
	earlier, b := t.local.summary.Load(), &pgx.Batch{}
	var now store.Checkpoints
	var safeHead int64
	t.Store.ReadCheckpoints(b, &now, &safeHead)
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	s := earlier.since(now, t.filter().Types)
	defer t.local.summary.Store(s)
	for end := time.Now().Add(t.maxLocalTime()); !s.full() && time.Now().Before(end); {
		from := store.Checkpoints{Events: max(now.Events, s.through()), Commands: max(now.Commands, s.through())}
		if min(from.Events, from.Commands) >= safeHead {
			break
		}
		var read store.BacklogPage
		b := &pgx.Batch{}
		t.Store.ReadAhead(b, s.types, from, safeHead, &read)
		if err := tx.SendBatch(ctx, b).Close(); err != nil {
			return err
		}
		page, err := t.summarizePage(read)
		if err != nil {
			return err
		}
		s.pages = append(s.pages, page)
	}
	return nil
}

func (t *txn) summarizePage(read store.BacklogPage) (summaryPage, error) {
	page := summaryPage{through: read.Through, concerns: newConcerns(), queued: map[string][]store.QueuedCommand{}}
	for n := 0; n < len(read.Events) && read.Events[n].Position.Ordinal() <= read.Through; n++ {
		if err := t.note(page.concerns, &read.Events[n], nil); err != nil {
			return summaryPage{}, err
		}
	}
	page.size = len(page.keys) + len(page.causes)
	for _, c := range read.Queued {
		if c.Position <= read.Through {
			page.queued[c.Target] = append(page.queued[c.Target], c)
			page.size++
		}
	}
	return page, nil
}
