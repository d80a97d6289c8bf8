// Package inlining declares what the PostgreSQL store needs of inline projections. Package projection implements it.
//
// A projection says which events it selects, so other appends ignore it. The folds of a view are pure
// and take no context, so appends that only views select can share a transaction. docs/adr/inline.md has the reasons.
package inlining

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// MaxRows is the most rows that several appends may lock in one transaction. Each takes an entry in PostgreSQL's lock table.
const MaxRows = 1024

// Projections are the inline projections of one store. They are safe for concurrent use.
type Projections interface {
	// LogTo chooses the logger for the stacks of panics. Call it before any other method.
	LogTo(*slog.Logger)
	// WithHandlers returns the names of the projections that are not views.
	WithHandlers() []string
	// Demand returns what the projections select of an append.
	Demand(writes []eventstore.Write) Demand
	// Apply applies the events of one append in any transaction.
	Apply(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error
	// Begin starts a fold for appends that no handler selects. b must have their statements, or follow them. Begin
	// changes planner settings for the rest of the transaction.
	Begin(b *pgx.Batch, d Demand, mode Mode) Fold
}

// Demand is what the projections select of one or more appends. The zero value selects nothing.
type Demand struct {
	// Events counts the selected events for each projection. It is nil if there are none.
	Events []int
	// Handlers is set if a projection with handlers selects an event. Handlers expect the context of their caller.
	Handlers bool
}

// Any reports whether an event is selected.
func (d *Demand) Any() bool { return d.Events != nil }

// Add adds the demand of another append.
func (d *Demand) Add(other Demand) {
	if other.Any() && !d.Any() {
		d.Events = make([]int, len(other.Events))
	}
	for i, n := range other.Events {
		d.Events[i] += n
	}
	d.Handlers = d.Handlers || other.Handlers
}

// Mode says how a [Fold] writes its rows.
type Mode int

const (
	// Alone is for an append that has the transaction to itself.
	Alone Mode = iota
	// Merged writes each row once, unless the application has put a constraint or a trigger on a view's table.
	Merged
	// Stepwise writes the rows after each append, so that every failure has a known append.
	Stepwise
)

// Fold is the work of inline views in one transaction.
type Fold interface {
	// Apply locks, reads and folds the rows, and queues their writes on last. appends has the stored events of each
	// append, in log order. An element may be empty. After an error, the caller must roll the appends back.
	//
	// Apply returns the number of rows. Both it and the statements of last can return a [*Refusal].
	Apply(ctx context.Context, tx pgx.Tx, appends [][]eventstore.RecordedEvent, last *pgx.Batch) (rows int, err error)
}

// Refusal means that a view does not accept the events of some appends.
type Refusal struct {
	// Appends has their indexes. It is empty if only a [Stepwise] fold can tell them.
	Appends []int
	// Err is the first failure.
	Err error
}

func (r *Refusal) Error() string { return r.Err.Error() }

func (r *Refusal) Unwrap() error { return r.Err }

// Overflow means that the appends need more than [MaxRows] rows. None was locked.
type Overflow struct {
	// Fit is the number of leading appends that stay within the limit, and at least 1.
	Fit int
}

func (o *Overflow) Error() string {
	return fmt.Sprintf("more than %d appends would lock over %d rows of inline views", o.Fit, MaxRows)
}
