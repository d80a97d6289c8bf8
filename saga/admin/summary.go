package admin

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

// Summary describes one instance in the result of [List] or [Summarize].
type Summary struct {
	Saga    string `json:"saga"`
	Key     string `json:"key"`
	Run     int    `json:"run"`
	Version int    `json:"version"`
	Kind    string `json:"kind"`
	State   string `json:"state"`
	// Status and Cause are as in [Explanation]. The examples of a [Preview] lack them.
	Status string `json:"status,omitempty"`
	Cause  Cause  `json:"cause,omitzero"`
	// Stuck is as in [Explanation]. Reasons lists all problems, most specific first. Reason, Step, Text and StuckSince
	// describe the main problem. A pause is the main problem only if nothing else blocks the instance.
	Stuck      bool      `json:"stuck"`
	Reasons    []string  `json:"reasons,omitempty"`
	Reason     string    `json:"reason,omitempty"`
	Step       string    `json:"step,omitempty"`
	Text       string    `json:"text,omitempty"`
	StuckSince time.Time `json:"stuck_since,omitzero"`
	Letter     uuid.UUID `json:"-"` // the dead letter of the main problem, or zero
	PausedAt   time.Time `json:"paused_at,omitzero"`
	Awaits     string    `json:"awaits,omitempty"`
	StartedAt  time.Time `json:"started_at"`
	ChangedAt  time.Time `json:"changed_at"`
	EndedAt    time.Time `json:"ended_at,omitzero"`
	// Outcome is one of the Outcome constants once the instance has ended. OutcomeStep names the step of a refusal or a
	// fault, without its item. It is empty if a flow has compensated after an event or a timer.
	Outcome     string `json:"outcome,omitempty"`
	OutcomeStep string `json:"outcome_step,omitempty"`
}

// Detail returns the line that a list shows beside Status: the main problem or the current wait, and the cause of a
// compensation. It is empty for a completed instance without a problem.
func (s Summary) Detail() string {
	var parts []string
	switch {
	case s.Text != "" && s.Step != "":
		parts = append(parts, s.Step+": "+s.Text)
	case s.Text != "":
		parts = append(parts, s.Text)
	case s.Kind == flow.HeldKind:
		parts = append(parts, "A held event that an operator has run or dropped")
	case s.Awaits != "":
		parts = append(parts, "Waiting for "+s.Awaits)
	}
	switch {
	case s.Cause.Text != "" && s.EndedAt.IsZero():
		parts = append(parts, "Compensating because "+s.Cause.String())
	case s.Cause.Text != "":
		parts = append(parts, "Compensated because "+s.Cause.String())
	case s.Outcome == OutcomeUnknown:
		parts = append(parts, "Cause unknown")
	}
	return strings.Join(parts, ". ")
}

// Summarize describes some runs of a saga as [List] would. keys and runs are parallel, and a run that does not exist is
// left out. It accepts the options of List.
func (internals) Summarize(ctx context.Context, db DB, saga string, keys []string, runs []int, options ...ExplainOption) ([]Summary, error) {
	if err := checkNames(saga, keys...); err != nil {
		return nil, err
	}
	o := applyOptions(options)
	return read(ctx, db, &o, "summarize", func(tx pgx.Tx) ([]Summary, error) {
		common, err := o.inspect(ctx, tx, saga)
		if err != nil {
			return nil, err
		}
		var stored []string
		for _, key := range keys {
			stored = append(stored, tenancy.Prefix(o.tenant, key))
		}
		rows, _ := tx.Query(ctx, o.sql(examplesSQL), saga, stored, runs)
		all, err := bulk.Collect(rows, (*Summary).targets)
		if err != nil {
			return nil, err
		}
		defer o.shorten(all)
		l := &listing{inspection: common, filter: Filter{Saga: saga}, inspected: map[instanceID]*inspection{}}
		return all, l.describeAll(ctx, all)
	})
}

const summaryColumns = `s.saga, s.key, s.run, s.version, s.kind, s.state, s.stuck, s.stuck_step, s.stuck_text, s.stuck_since, s.paused_at, s.awaits,
       s.started_at, s.changed_at, s.ended_at, s.stuck <> '', CASE WHEN s.stuck <> '' THEN ARRAY[s.stuck] END, ` + flow.OutcomeSQL

// targets returns the scan destinations for summaryColumns.
func (s *Summary) targets() []any {
	return []any{
		&s.Saga, &s.Key, &s.Run, &s.Version, &s.Kind, &s.State, &s.Reason, &s.Step, &s.Text, &s.StuckSince, &s.PausedAt, &s.Awaits,
		&s.StartedAt, &s.ChangedAt, &s.EndedAt, &s.Stuck, &s.Reasons, outcomeTarget{s},
	}
}

// describeAll completes summaries that have only the columns of their rows. A completed instance needs no inspection unless
// it is marked as stuck, or a dead letter may concern it.
func (l *listing) describeAll(ctx context.Context, all []Summary) error {
	var found []candidate
	for _, s := range all {
		if s.State != string(flow.Completed) || s.Stuck || len(l.allDeadLetters) > 0 {
			found = append(found, candidate{instanceID: instanceID{s.Key, s.Run}})
		}
	}
	if err := l.inspectAll(ctx, found); err != nil {
		return err
	}
	for n, s := range all {
		all[n].Status = s.State
		if r := l.inspected[instanceID{s.Key, s.Run}]; r != nil {
			all[n] = r.summary()
		}
	}
	return nil
}

// summary shortens the instance's explanation, so that the two cannot disagree.
func (r *inspection) summary() Summary {
	e := r.explain()
	s := Summary{
		Saga: e.Saga, Key: r.row.key, Run: e.Run, Version: e.Version, Kind: e.Kind, State: e.State, Status: e.Status, Cause: e.Cause, Stuck: e.Stuck,
		PausedAt: r.row.pausedAt, Awaits: e.Awaits, StartedAt: e.StartedAt, ChangedAt: e.ChangedAt, EndedAt: e.EndedAt,
	}
	s.setOutcome(flow.OutcomeOf(flow.State(e.State), r.progress.Extra))
	for _, p := range e.Problems {
		if !slices.Contains(s.Reasons, p.Reason) {
			s.Reasons = append(s.Reasons, p.Reason)
		}
	}
	if len(e.Problems) > 0 { // a pause is the main reason only if nothing else blocks the instance
		p := e.Problems[max(slices.IndexFunc(e.Problems, func(p Problem) bool { return flow.MakesStuck(p.Reason) }), 0)]
		s.Reason, s.Step, s.Text, s.StuckSince, s.Letter = p.Reason, p.Step, p.Text, p.Since, p.Letter
	}
	return s
}
