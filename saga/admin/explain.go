package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// DB is a *pgxpool.Pool, a *pgx.Conn or a pgx.Tx. If you pass a pgx.Tx, you must commit it yourself. After an
// [Operator] has written in that transaction, sequential scans stay disabled and statements time out after 10 s until
// it ends.
type DB interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// An ExplainOption configures [Explain] and the other read functions.
type ExplainOption func(*settings)

type settings struct {
	schema  string
	tenant  string // see [settings.enter]
	run     int
	at      time.Time
	overdue time.Duration
}

// InSchema sets the PostgreSQL schema of the store. The default is "daybook".
func InSchema(schema string) ExplainOption { return func(o *settings) { o.schema = schema } }

// OfRun selects a run of the instance, counted from 1. The default is the unfinished run, or the latest if all have
// ended.
func OfRun(run int) ExplainOption { return func(o *settings) { o.run = run } }

// At sets the time that is used as the present. The default is the database's clock.
func At(now time.Time) ExplainOption { return func(o *settings) { o.at = now } }

// OverdueAfter sets how long a step without a deadline may wait for an answer before it is reported as a problem. The
// default is one hour.
func OverdueAfter(d time.Duration) ExplainOption { return func(o *settings) { o.overdue = d } }

const (
	defaultOverdue = flow.OverdueAfter
	// stallThreshold is the delay after which due work counts as stalled.
	stallThreshold   = flow.StalledAfter
	statementTimeout = 10 * time.Second
)

func applyOptions(options []ExplainOption) settings {
	var o settings
	for _, option := range options {
		option(&o)
	}
	o.schema = cmp.Or(o.schema, pgsql.DefaultSchema)
	if o.overdue <= 0 {
		o.overdue = defaultOverdue
	}
	return o
}

// clock returns the time set by [At], or NULL for the database's clock.
func (o settings) clock() pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: o.at, Valid: !o.at.IsZero()}
}

func (o settings) sql(text string) string { return pgsql.Expand(text, o.schema) }

// Explain reports an instance's progress, commands, timers and problems, with their remedies. It reads a bounded number of
// rows from one snapshot, or through the caller's transaction. It needs no running manager.
//
// An unknown instance is a [*NoInstanceError].
func Explain(ctx context.Context, db DB, saga, key string, options ...ExplainOption) (Explanation, error) {
	o := applyOptions(options)
	err := errors.Join(checkNames(saga, key),
		check.That(o.run >= 0 && o.run <= math.MaxInt32, "OfRun", o.run, "is out of range", "pass a run number from 1, or omit the option for the latest run"))
	if err != nil {
		return Explanation{}, err
	}
	return read(ctx, db, &o, "explain", func(tx pgx.Tx) (Explanation, error) {
		r, err := o.inspect(ctx, tx, saga)
		if err == nil {
			err = r.readInstance(ctx, tenancy.Prefix(o.tenant, key))
		}
		if err != nil {
			return Explanation{}, err
		}
		return r.explain(), nil
	})
}

func read[T any](ctx context.Context, db DB, o *settings, operation string, f func(pgx.Tx) (T, error)) (result T, err error) {
	if db == nil {
		return result, fmt.Errorf("saga: %s: db is nil: pass the pool of the store's database", operation)
	}
	err = bulk.Tx{ReadOnly: true, StatementTimeout: statementTimeout}.Run(ctx, db, func(tx pgx.Tx) error {
		if err = o.enter(ctx, tx); err == nil {
			result, err = f(tx)
		}
		return err
	})
	return result, wrapError(operation, o.schema, err)
}

func checkNames(saga string, keys ...string) error {
	err := check.Required("saga", saga, flow.MaxKey, "name the saga")
	for _, key := range keys {
		limit := flow.MaxKey
		if tenant, _, found := tenancy.Split(key); found && tenancy.CheckName(tenant) == nil {
			limit += len(tenant) + 1
		}
		err = cmp.Or(err, check.Required("saga or key", key, limit, "pass the key of an existing instance"))
	}
	return err
}

// awaitedCommands returns the latest command of each active step, and the unfinished commands that belong to no step.
func (r *inspection) awaitedCommands() []CommandInfo {
	if r.ended() {
		return nil
	}
	var all []CommandInfo
	for _, c := range r.commands {
		if c.Closed {
			continue
		}
		s := r.step(c.Step)
		switch {
		case s == nil: // a flow's command, or the final command
			if !c.ended() {
				all = append(all, c)
			}
		case s.IsSibling() && c.Where == flow.WhereDone: // a release without siblings delivers the success, and leaves the step waiting
		case s.State == flow.Waiting && c.Direction == string(flow.Do) && c.Intent == s.Intent && r.row.state == string(flow.Running) && !r.isInStoppedChild(s.Name),
			s.State == flow.Waiting && c.Direction == string(flow.End) && c.Intent == s.Intent,
			s.State == flow.Undoing && c.Direction == string(flow.Undo) && c.Intent == s.UndoIntent:
			all = append(all, c)
		}
	}
	return all
}

func describeCommand(c CommandInfo) string {
	text := sanitize(c.Type, 100)
	if c.Target != "" {
		text += " to " + sanitize(c.Target, 100)
	}
	if c.Step != "" {
		of := ""
		if c.Direction == string(flow.Undo) {
			of = "undo of "
		}
		text += " (" + of + sanitize(c.Step, 100) + ")"
	}
	return text
}

func (r *inspection) explain() Explanation {
	i := r.row
	e := Explanation{
		Saga: i.saga, Key: r.short(i.key), Run: i.run, Runs: i.runs, Version: i.version, Kind: i.kind, State: i.state,
		Done: []StepInfo{}, Now: []StepInfo{}, Compensated: []StepInfo{}, Commands: r.commands, Timers: r.timers[:min(len(r.timers), maxTimers)], Held: i.held,
		Timeline: r.history, Actions: r.actions, Tenant: i.tenant, CorrelationID: i.correlation, StartedBy: i.startedBy,
		StartedAt: i.startedAt, ChangedAt: i.changedAt, EndedAt: i.endedAt, At: r.now,
	}
	if n := len(r.history); n > 0 {
		e.Earlier = max(r.history[n-1].Entry-int64(n), 0)
	}
	for _, l := range r.deadLetters {
		e.Letters = append(e.Letters, l.LetterInfo)
	}
	r.addSteps(&e)
	r.addAnswers(e.Commands)
	e.Cause = r.compensationCause()
	e.Cancellation = r.cancellation()
	if !r.ended() {
		e.Awaits, e.AwaitsSince = r.describeWait(e.Now)
	}
	e.Problems = r.problems()
	if n := mainProblem(e.Problems); n >= 0 {
		p := e.Problems[n]
		e.Reason, e.Text, e.Since, e.Stuck = p.Reason, p.Text, p.Since, isBlocking(p)
		e.Problems = append([]Problem{p}, slices.Delete(e.Problems, n, n+1)...)
	}
	switch e.Status = e.State; {
	case e.Reason == ReasonPaused, e.Reason == ReasonRetrying:
		e.Status = e.Reason
	case e.Stuck:
		e.Status = "stuck"
	}
	r.offerActions(&e)
	e.Sentence = r.sentence(e)
	return e
}

// offerActions sets Retryable from the remedies of the problems, and sets Cancelable.
func (r *inspection) offerActions(e *Explanation) {
	for _, p := range e.Problems {
		for _, step := range []string{p.Step, ""} {
			if slices.Contains(p.Commands, r.cliCommand("retry", step)) && !slices.Contains(e.Retryable, step) {
				e.Retryable = append(e.Retryable, step)
			}
		}
	}
	pending := slices.ContainsFunc(r.actions, func(a ActionInfo) bool { return a.State == "open" })
	lacksCode := r.row.stuck == flow.HandlerMissing || r.cause().State || r.cause().Steps
	advised := slices.ContainsFunc(e.Problems, func(p Problem) bool { return slices.Contains(p.Commands, r.cliCommand("cancel", "")) })
	e.Cancelable = (r.beforePivot() || advised) && !pending && r.row.pausedAt.IsZero() && !lacksCode
}

// endsWithoutUndo reports whether the instance is a stuck flow that has no reaction to a cancellation. A cancellation
// just ends such a flow.
func (r *inspection) endsWithoutUndo() bool {
	ended := r.ended() || r.progress.Extra[flow.EndingExtra] != ""
	return r.row.kind == "flow" && r.row.stuck != "" && !ended && !r.beforePivot()
}

// cancellation returns the value of [Explanation.Cancellation].
func (r *inspection) cancellation() string {
	switch {
	case r.step(flow.CancelRefusedStep) != nil:
		return CancellationTooLate
	case r.row.state == string(flow.Running) && r.progress.Extra[flow.CancelExtra] != "":
		return CancellationPending
	}
	return ""
}

// beforePivot reports whether the definition can still compensate the instance.
func (r *inspection) beforePivot() bool {
	return r.row.state == string(flow.Running) && r.progress.Extra[flow.NoCancelExtra] == ""
}

// addSteps sorts the instance's steps into the lists of e by their state.
func (r *inspection) addSteps(e *Explanation) {
	e.Order = r.stepsIn("")
	e.ChildOrder = r.childOrder()
	places := map[string]int{} // of the steps that have started
	for _, s := range r.progress.Steps {
		if s.HandedToUndo() {
			continue
		}
		places[s.Name] = s.Place
		if r.progress.Plan == nil || flow.IsFinalStep(s.Name) {
			e.Order = append(e.Order, s.Name)
		}
		info := StepInfo{
			Name: s.Name, State: string(s.State), Intent: s.Intent, Attempts: s.Attempts, Undos: s.UndoAttempts, Carried: s.Carried, Marked: s.Marked,
			Text: s.Text, BeganAt: s.BeganAt, SentAt: s.SentAt, EndedAt: s.EndedAt, LacksResult: s.LacksResult,
			Kind: string(s.Kind), LeftOut: r.whyLeftOut(s.Name), NothingToUndo: r.hadNothingToUndo(s),
			Tried: r.countAttempts(s, flow.Do), UndoTried: r.countAttempts(s, flow.Undo),
		}
		r.place(&info)
		if s.State == flow.Waiting && (s.Kind == flow.KindWait || s.Kind == flow.KindUntil) {
			info.Until = r.waitEnd(s)
		}
		switch s.State {
		case flow.Done:
			if flow.IsFinalStep(s.Name) { // reported as the instance's state
				if info.Tried.Failed > 0 {
					e.Final = append(e.Final, info)
				}
				continue
			}
			e.Done = append(e.Done, info)
		case flow.Waiting, flow.RetryLater, flow.Undoing, flow.UndoLater:
			e.Now = append(e.Now, info)
		case flow.Undone:
			if info.LeftOut != "" {
				e.Other = append(e.Other, info)
			} else {
				e.Compensated = append(e.Compensated, info)
			}
		default:
			e.Other = append(e.Other, info)
		}
	}
	slices.SortStableFunc(e.Compensated, func(a, b StepInfo) int { // steps that are undone in one transaction have the same time
		return cmp.Or(a.EndedAt.Compare(b.EndedAt), cmp.Compare(places[b.Name], places[a.Name]))
	})
	switch {
	case r.ended() || r.row.state != string(flow.Running):
		e.ToCome = []string{}
	case r.progress.Plan != nil:
		e.ToCome = []string{}
		for _, name := range r.progress.Plan {
			if r.isToCome(name) {
				e.ToCome = append(e.ToCome, name)
			}
		}
	}
}

// hadNothingToUndo returns the value of [StepInfo.NothingToUndo].
func (r *inspection) hadNothingToUndo(s flow.Step) bool {
	declared, _ := flow.SplitItem(s.Name)
	if r.row.kind != "process" || s.State != flow.Undone || s.UndoIntent > 0 || !slices.Contains(r.progress.Plan, declared) { // the plan omits groups
		return false
	}
	if s.Kind == flow.KindEach || s.Kind == flow.KindChild {
		return !slices.ContainsFunc(r.progress.Steps, func(inner flow.Step) bool { return inner.UndoIntent > 0 && r.nesting.Covers(s.Name, inner.Name) })
	}
	// Only the history tells a step that an operator has answered from one that was undone by hand.
	return !s.Marked || slices.ContainsFunc(r.history, func(h Entry) bool { return h.Step == s.Name && strings.HasPrefix(h.Text, "nothing to undo") })
}

// awaits returns the stored description of the instance's wait. If the end of a pause was postponed, it has the new time.
func (r *inspection) awaits() string {
	text := r.row.awaits
	for _, s := range r.progress.Steps {
		if s.Kind == flow.KindUntil && s.State == flow.Waiting {
			text = strings.Replace(text, formatTime(s.Until), formatTime(r.waitEnd(s)), 1)
		}
	}
	return text
}

// waitEnd returns the deadline of a wait or the end of a pause. Only the timer shows that the suspension of a tenant or an
// operator has postponed it.
func (r *inspection) waitEnd(s flow.Step) time.Time {
	if t := r.timerOf(s.Name); t != nil {
		return t.DueAt.UTC()
	}
	return s.Until
}

// describeWait describes the instance's current wait, and returns the time at which it began.
func (r *inspection) describeWait(active []StepInfo) (string, time.Time) {
	var since time.Time
	for _, s := range active {
		since = latest(since, s.BeganAt, s.SentAt)
	}
	for _, c := range r.awaitedCommands() {
		since = latest(since, c.sent())
	}
	if r.row.stuckStep != "" && !r.row.stuckSince.IsZero() { // a later change, such as a pause, does not restart the wait
		since = r.row.stuckSince
	}
	since = cmp.Or(since, r.row.changedAt)
	text := r.awaits()
	switch {
	case text != "":
	case len(active) > 0:
		text = "the result of " + listSteps(active)
	case len(r.timers) > 0:
		text = "timer " + r.timers[0].Name
	default:
		text = "its next event"
	}
	return text, since.UTC()
}
