package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/bulk"
)

// Instances that do not go on are found in stages. Each stage is an index, or a part of the outbox, that finds all instances
// with one kind of problem among very many that have none, and perhaps some more. What it finds is judged by the rule of
// [Explain]. An instance that several stages find is of the first.

// listStage is one of them.
type listStage struct {
	name    string
	reasons []string // which it can find
	// active reports whether there can be any at this moment; nil: always.
	active func(*listing) bool
	// find returns candidates behind a cursor, in order, about most of them; and where it has come to, nil at its end.
	find func(ctx context.Context, l *listing, from listCursor, most int) (found []candidate, end *listCursor, err error)
	// first reports whether a candidate is the first place at which the stage finds its instance.
	first func(l *listing, r *inspection, c candidate) bool
	// has reports whether the stage finds the instance at all.
	has func(l *listing, r *inspection) bool
}

// candidate is an instance that may not go on.
type candidate struct {
	instanceID
	command uuid.UUID // by which it was found
	timer   string
	at      listCursor
}

// listing is a list of instances that do not go on, as it is made.
type listing struct {
	*inspection // the facts that all instances share
	f           Filter
	judged      map[instanceID]*inspection
	stages      []*listStage
	looked      int // rows and messages that were found
}

// listRead bounds the instances that one page loads beyond its limit.
const listRead = 500

// listStuck reads a page from the stages that suit the filter.
func (l *listing) listStuck(ctx context.Context, after *listCursor) (Page, error) {
	page := Page{Sagas: []Summary{}}
	if _, err := l.tx.Exec(ctx, listPlanSQL); err != nil {
		return page, err
	}
	for _, s := range listStages {
		if s.serves(l.f) && (s.active == nil || s.active(l)) {
			l.stages = append(l.stages, s)
		}
	}
	var last listCursor
	for n, stage := range l.stages {
		if after != nil {
			switch before := cmp.Compare(stageNumber(stage.name), stageNumber(after.Order)); {
			case before < 0, before == 0 && after.Over:
				continue
			case before > 0: // that one is not active any more
				after = nil
			}
		}
		for {
			found, end, err := stage.find(ctx, l, *cmp.Or(after, &listCursor{Order: stage.name}), min(l.f.Limit-len(page.Sagas)+1, bulk.MaxLimit))
			if err == nil {
				err = l.judge(ctx, found)
			}
			if err != nil {
				return page, err
			}
			for _, c := range found {
				if r := l.judged[c.instanceID]; r != nil && l.lists(n, r, c) {
					if len(page.Sagas) == l.f.Limit {
						page.Next = last.String()
						return page, nil
					}
					page.Sagas = append(page.Sagas, r.summary())
					l.judged[c.instanceID] = nil // it is known, and not listed again
				}
				last = c.at
			}
			if end == nil {
				break
			}
			if last, after = *end, end; l.looked >= bulk.MaxScanned || len(l.judged) >= l.f.Limit+listRead {
				page.Next = last.String()
				return page, nil
			}
		}
		after, last = nil, listCursor{Order: stage.name, Over: true}
	}
	return page, nil
}

// lists reports whether a candidate of a stage is listed there.
func (l *listing) lists(stage int, r *inspection, c candidate) bool {
	f := l.f
	if f.State != "" && r.row.state != f.State || !l.fits(r) {
		return false
	}
	for _, earlier := range l.stages[:stage] {
		if earlier.has(l, r) {
			return false
		}
	}
	s := l.stages[stage]
	return s.first == nil || s.first(l, r, c)
}

// fits judges what was read of an instance by what is asked for.
func (l *listing) fits(r *inspection) bool {
	all := r.problems()
	if l.f.Stuck && !slices.ContainsFunc(all, isBlocking) {
		return false
	}
	return slices.ContainsFunc(all, func(p Problem) bool {
		return (l.f.Reason == p.Reason || l.f.Reason == "" && isBlocking(p)) && (l.f.Older == 0 || p.Since.Before(r.now.Add(-l.f.Older)))
	})
}

// serves reports whether the stage can find what is asked for.
func (s *listStage) serves(f Filter) bool {
	return slices.ContainsFunc(s.reasons, func(reason string) bool {
		return reason == f.Reason || f.Reason == "" && reason != ReasonRetrying
	})
}

func stageNumber(name string) int {
	return slices.IndexFunc(listStages, func(s *listStage) bool { return s.name == name })
}

// listPlanSQL: the first few are taken in an order that one index has, and no other.
const listPlanSQL = `SELECT set_config('enable_sort', 'off', true), set_config('enable_bitmapscan', 'off', true)`

// judge reads new candidates with the statements of [Explain]. The entry of a deleted instance stays nil.
func (l *listing) judge(ctx context.Context, found []candidate) error {
	b := &pgx.Batch{}
	var fresh []*inspection
	for _, c := range found {
		if _, known := l.judged[c.instanceID]; known {
			continue
		}
		l.judged[c.instanceID] = nil
		r := *l.inspection
		r.row.key, r.row.run = c.key, c.run
		b.Queue(l.sql(explainRowSQL), l.f.Saga, c.key, c.run).Query(func(rows pgx.Rows) error {
			if !rows.Next() {
				return rows.Err()
			}
			l.judged[c.instanceID], fresh = &r, append(fresh, &r)
			return r.scanRow(rows)
		})
		r.queueFacts(b)
	}
	if err := l.tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	for _, r := range fresh {
		if err := r.find(ctx); err != nil {
			return err
		}
		r.concern()
	}
	return nil
}

// summary is the instance in a list.
func (r *inspection) summary() Summary {
	i := r.row
	s := Summary{
		Saga: i.saga, Key: i.key, Run: i.run, Version: i.version, Kind: i.kind, State: i.state, PausedAt: i.pausedAt, Awaits: i.awaits,
		StartedAt: i.startedAt, ChangedAt: i.changedAt, EndedAt: i.endedAt,
	}
	all := r.problems()
	for _, p := range all {
		if !slices.Contains(s.Reasons, p.Reason) {
			s.Reasons = append(s.Reasons, p.Reason)
		}
	}
	// A pause is the main reason only if nothing else blocks the instance.
	n := slices.IndexFunc(all, func(p Problem) bool { return isBlocking(p) && p.Reason != ReasonPaused })
	if n < 0 {
		n = mainProblem(all)
	}
	if n >= 0 {
		p := all[n]
		s.Reason, s.Step, s.Text, s.StuckSince = p.Reason, p.Step, p.Text, p.Since
	}
	s.Stuck = slices.ContainsFunc(all, isBlocking)
	return s
}

// ago is what was so long before the list is made.
func (l *listing) ago(d time.Duration) time.Time { return l.now.Add(-d) }
