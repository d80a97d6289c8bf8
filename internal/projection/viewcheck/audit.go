package viewcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The limits of the audit of one view.
const (
	// runEvents and runTime limit one run. A longer replay continues in the next run.
	runEvents = 100_000
	runTime   = 10 * time.Second
	// cheapEvents limits a replay that reads only the streams of the sample. A longer replay that finds no difference
	// is not repeated.
	cheapEvents = 10_000
)

// Log is the store that an audit reads.
type Log struct {
	// Pool provides one connection at a time. No connection is held while events are folded.
	Pool     *pgxpool.Pool
	SafeHead func(context.Context) (eventstore.Position, error)
	// RunEvents, unless 0, replaces the limit of events per view and run.
	RunEvents int
	turn      time.Duration // unless 0, it replaces the limit of time
}

// Audits compares samples of views with a replay by the code of this process. The zero value is ready, and safe for
// concurrent use.
type Audits struct {
	once   sync.Once
	lock   chan struct{}
	audits map[registry.Ref]*audit
	// shared holds the views that another executable ran at polledAt.
	shared   []registry.Ref
	polledAt time.Time
}

// audit is the state of one view between runs.
type audit struct {
	stamp  viewStamp
	replay *replay // nil unless one is unfinished
	done   bool    // an expensive replay found no difference
	tally          // of the last finished replay
	// corrections is the result of [countCorrections]. recheck is set if it has changed since a difference was found.
	corrections int64
	recheck     bool
	// build has the rows of tally. corrected is set once they have got their rebuild.
	build     versions.Build
	corrected bool
}

// Run continues the audit of each subject, and returns the findings of the last finished ones. A view is left for a
// later run while it is inactive, incomplete, touched by an erasure, or written by code with more event types.
func (a *Audits) Run(ctx context.Context, log Log, subjects []Subject) (found []finding.Finding, err error) {
	if !a.acquire(ctx) {
		return nil, ctx.Err()
	}
	defer func() { <-a.lock }()
	for _, s := range subjects {
		if s.NewSample == nil {
			continue
		}
		if a.audits[s.Ref] == nil {
			a.audits[s.Ref] = &audit{}
		}
		state := a.audits[s.Ref]
		runErr := state.run(ctx, log, s)
		if runErr != nil {
			state.recheck = false // a lasting failure must not repeat at once
		}
		if runErr != nil && !inconclusive(runErr) {
			err = errors.Join(err, fmt.Errorf("audit projection %s: %w", s.Ref, runErr))
		}
		if state.different > 0 {
			found = append(found, state.finding(s))
		}
		if state.reordered > 0 {
			found = append(found, state.orderFinding(s))
		}
	}
	return found, err
}

// Rebuilt reports whether a table in which an audit has found a difference has been rebuilt or repaired since.
// Without such a table, it sends no statement.
//
// A repair or a rebuild with a scope may have corrected other rows. The finding therefore stays, and Rebuilt reports true,
// until another replay has finished.
func (a *Audits) Rebuilt(ctx context.Context, db pgsql.DB, subjects []Subject) bool {
	if !a.acquire(ctx) {
		return false
	}
	defer func() { <-a.lock }()
	return slices.ContainsFunc(subjects, func(s Subject) bool {
		state := a.audits[s.Ref]
		if state == nil || !state.hasDifference() {
			return false
		}
		_, now, err := readStamp(ctx, db, s)
		if err != nil || !now.sameRows(state.stamp) {
			return err == nil
		}
		corrections, err := countCorrections(ctx, db, s.Ref)
		return err == nil && now.ready && (state.recheck || corrections != state.corrections)
	})
}

// countCorrections returns a number that changes when an operator's repair or rebuild with a scope ends. It counts the
// recorded actions, because the requester of a repair deletes its request. It is 0 if the role may not read them.
func countCorrections(ctx context.Context, db pgsql.DB, ref registry.Ref) (n int64, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT (SELECT count(*) FROM {schema}.projection_actions WHERE consumer = $1 AND action IN ('repair', 'rebuild'))
     - (SELECT count(*) FROM {schema}.projection_checks WHERE consumer = $1 AND repair_key IS NOT NULL AND ended_at IS NULL)`, ref.Store), ref.Name).Scan(&n)
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return 0, nil
	}
	return n, err
}

func (a *Audits) acquire(ctx context.Context) bool {
	a.once.Do(func() { a.lock, a.audits = make(chan struct{}, 1), map[registry.Ref]*audit{} })
	select {
	case a.lock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// inconclusive reports the errors that a deployment causes, or that the view's workers report themselves. The text of
// a foldError may also quote a payload.
func inconclusive(err error) bool {
	_, inFold := errors.AsType[foldError](err)
	return inFold || errors.Is(err, errViewChanged) || errors.Is(err, eventstore.ErrHistory) ||
		pgsql.IsMissing(err) || pgsql.IsContention(err) || pgsql.Is(err, pgsql.InsufficientPrivilege)
}

func (a *audit) run(ctx context.Context, log Log, s Subject) (err error) {
	defer func() {
		if recover() != nil {
			a.replay, err = nil, foldError{errors.New("encoding or decoding a row panicked")}
		}
	}()
	if ready, err := a.refresh(ctx, log.Pool, s); err != nil || !ready || a.done {
		return err
	}
	if a.replay == nil {
		if a.replay, err = beginReplay(ctx, log, s, a.stamp); err != nil {
			return err
		}
	}
	r := a.replay
	finished, err := r.proceed(ctx, log.Pool, cmp.Or(log.RunEvents, runEvents), cmp.Or(log.turn, runTime))
	if _, inFold := errors.AsType[foldError](err); inFold {
		a.replay = nil // a page may be folded in part
	}
	if err != nil || !finished {
		return err
	}
	if _, err := a.refresh(ctx, log.Pool, s); err != nil || a.replay == nil {
		return err
	}
	a.replay = nil
	a.recheck, a.corrected = false, false
	a.tally, a.build = r.count(s), r.Build
	a.done = !a.hasDifference() && r.read > cheapEvents
	if !a.lossy {
		return nil
	}
	err = versions.RecordLoss(ctx, log.Pool, s.Ref) // an earlier release has stored such rows without that mark
	if pgsql.Is(err, pgsql.ReadOnlyTransaction) {
		return nil
	}
	return err
}

// refresh discards the results that a rebuild, a repair, a switch or an erasure has invalidated. It reports whether s
// can be audited.
func (a *audit) refresh(ctx context.Context, db pgsql.DB, s Subject) (ready bool, err error) {
	_, now, err := readStamp(ctx, db, s)
	if err != nil {
		return false, err
	}
	corrections, err := countCorrections(ctx, db, s.Ref)
	switch {
	case err != nil:
		return false, err
	case !now.sameRows(a.stamp):
		*a = audit{}
	case corrections != a.corrections:
		a.replay = nil
		a.recheck = a.hasDifference()
	case now != a.stamp:
		a.replay = nil
	}
	a.stamp = now
	a.corrections = corrections
	return now.ready, nil
}

// Differs is the code of the finding that sampled rows differ from a replay.
const Differs = "view-differs-from-replay"

func (a *audit) finding(s Subject) finding.Finding {
	f := finding.Finding{
		Code: Differs, Subject: s.Ref.Name,
		Cause: fmt.Sprintf("projection %s: %d of %d sampled rows differ from a replay: a fold or an upcaster has changed, a fold is not pure, "+
			"or rows were changed by SQL", s.Ref, a.different, a.compared),
		Remedy: "workers rebuild it once when no other executable runs it; if the difference returns, make the fold pure",
	}
	if a.build.IsInline() {
		f.Remedy = "raise its Version, or run `" + safetext.Command("daybook projection rebuild %s", s.Ref.Name) + "` once no older code runs"
	}
	return f
}

// orderFinding is a suspicion, because any order may be right for a row such as "the latest visitor".
func (a *audit) orderFinding(s Subject) finding.Finding {
	return finding.Finding{
		Code: "view-depends-on-order", Subject: s.Ref.Name, Suspicion: true,
		Cause: fmt.Sprintf("projection %s: %d of %d sampled rows with events of several partition keys would change in a rebuild: "+
			"the view has applied them in another order than the log's, or a fold has changed", s.Ref, a.reordered, a.unordered),
		Remedy: "let the fold order the events by their Position, or decide the order in an aggregate; then raise its Version",
	}
}
