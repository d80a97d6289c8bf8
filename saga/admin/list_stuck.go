package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Stuck instances are found in stages. Each stage uses an index or the outbox to find the candidates for one kind of
// problem, and the rules of [Explain] confirm them. An instance is listed by the first stage that finds it.

// listStage is one source of candidates.
type listStage struct {
	name    string
	reasons []string // the reasons of the problems that it finds
	// active reports whether the stage can have candidates now. Nil means always.
	active func(*listing) bool
	// find returns about limit candidates after a cursor, in order. end is the next cursor, or nil if the stage is
	// exhausted.
	find func(ctx context.Context, l *listing, from listCursor, limit int) (found []candidate, end *listCursor, err error)
	// isFirstHit reports whether c is the stage's first candidate for its instance. It is nil if the stage finds each
	// instance only once.
	isFirstHit func(l *listing, r *inspection, c candidate) bool
	// finds reports whether the stage finds the instance at all.
	finds func(l *listing, r *inspection) bool
}

// candidate is an instance that may be stuck.
type candidate struct {
	instanceID
	command uuid.UUID // the command through which it was found, if any
	timer   string    // the timer through which it was found, if any
	at      listCursor
}

// listing is the state of one call of [List].
type listing struct {
	*inspection // the facts that all instances share
	filter      Filter
	inspected   map[instanceID]*inspection // nil for an instance that was deleted or is already listed
	stages      []*listStage
	examined    int // the number of rows read so far
}

// maxExtraInspected bounds the instances that one page loads beyond its limit.
const maxExtraInspected = 500

// listStuck reads a page from the stages that apply to the filter.
func (l *listing) listStuck(ctx context.Context, after *listCursor) (Page, error) {
	page := Page{Sagas: []Summary{}}
	if _, err := l.tx.Exec(ctx, listPlanSQL); err != nil {
		return page, err
	}
	for _, s := range listStages {
		if s.serves(l.filter) && (s.active == nil || s.active(l)) {
			l.stages = append(l.stages, s)
		}
	}
	var last listCursor
	for n, stage := range l.stages {
		if after != nil {
			switch order := cmp.Compare(stageNumber(stage.name), stageNumber(after.Order)); {
			case order < 0, order == 0 && after.StageDone:
				continue
			case order > 0: // the cursor's stage is no longer active
				after = nil
			}
		}
		for {
			found, end, err := stage.find(ctx, l, *cmp.Or(after, &listCursor{Order: stage.name}), min(l.filter.Limit-len(page.Sagas)+1, bulk.MaxLimit))
			if err == nil {
				err = l.inspectAll(ctx, found)
			}
			if err != nil {
				return page, err
			}
			for _, c := range found {
				if r := l.inspected[c.instanceID]; r != nil && l.listedAt(n, r, c) {
					if len(page.Sagas) == l.filter.Limit {
						page.Next = last.String()
						return page, nil
					}
					page.Sagas = append(page.Sagas, r.summary())
					l.inspected[c.instanceID] = nil // so that it is not listed twice
				}
				last = c.at
			}
			if end == nil {
				break
			}
			if last, after = *end, end; l.examined >= bulk.MaxScanned || len(l.inspected) >= l.filter.Limit+maxExtraInspected {
				page.Next = last.String()
				return page, nil
			}
		}
		after, last = nil, listCursor{Order: stage.name, StageDone: true}
	}
	return page, nil
}

// listedAt reports whether the instance matches the filter and c is the first candidate of any stage to find it.
func (l *listing) listedAt(stage int, r *inspection, c candidate) bool {
	f := l.filter
	if !tenancy.Owns(f.Tenant, r.row.key) || f.State != "" && r.row.state != f.State || !l.matchesProblem(r) {
		return false
	}
	for _, earlier := range l.stages[:stage] {
		if earlier.finds(l, r) {
			return false
		}
	}
	s := l.stages[stage]
	return s.isFirstHit == nil || s.isFirstHit(l, r, c)
}

// matchesProblem reports whether the instance has a problem that satisfies Filter.Stuck, Filter.Reason and
// Filter.Older.
func (l *listing) matchesProblem(r *inspection) bool {
	all := r.problems()
	if l.filter.Stuck && !slices.ContainsFunc(all, isBlocking) {
		return false
	}
	return slices.ContainsFunc(all, func(p Problem) bool {
		return (l.filter.Reason == p.Reason || l.filter.Reason == "" && isBlocking(p)) && l.oldEnough(p.Since)
	})
}

// serves reports whether the stage finds a problem that the filter selects.
func (s *listStage) serves(f Filter) bool {
	return slices.ContainsFunc(s.reasons, func(reason string) bool {
		return reason == f.Reason || f.Reason == "" && reason != ReasonRetrying
	})
}

func stageNumber(name string) int {
	return slices.IndexFunc(listStages, func(s *listStage) bool { return s.name == name })
}

// listPlanSQL forces ordered index scans, which stop at their limit.
const listPlanSQL = `SELECT ` + pgsql.IndexOrderSQL

// inspectAll reads the candidates that are not yet in l.inspected, with the statements of [Explain].
func (l *listing) inspectAll(ctx context.Context, found []candidate) error {
	b := &pgx.Batch{}
	var loaded []*inspection
	for _, c := range found {
		if _, known := l.inspected[c.instanceID]; known {
			continue
		}
		l.inspected[c.instanceID] = nil
		r := *l.inspection
		r.row.key, r.row.run = c.key, c.run
		b.Queue(l.sql(instanceSQL), l.filter.Saga, c.key, c.run).Query(func(rows pgx.Rows) error {
			if !rows.Next() {
				return rows.Err()
			}
			l.inspected[c.instanceID], loaded = &r, append(loaded, &r)
			return r.scanRow(rows)
		})
		r.queueFacts(b)
	}
	if err := l.tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	b = &pgx.Batch{}
	for _, r := range loaded {
		if err := r.locateCommands(ctx); err != nil {
			return err
		}
		r.matchDeadLetters()
		if state := flow.State(r.row.state); state == flow.Compensating || state == flow.Compensated { // the history has the cause
			r.queueHistory(b)
		}
	}
	return l.tx.SendBatch(ctx, b).Close()
}

// ago returns the time d before the snapshot.
func (l *listing) ago(d time.Duration) time.Time { return l.now.Add(-d) }
