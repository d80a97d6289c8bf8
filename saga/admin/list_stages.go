package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// listStages holds all stages, in the order in which their instances are listed. Their names appear in cursors, and
// must not change.
var listStages = []*listStage{
	rowStage(byStuck, []string{ReasonDeadLetter, ReasonReplyOverdue, ReasonCompensationFailed, ReasonHandlerMissing},
		func(l *listing, r *inspection) bool {
			return r.row.stuck != "" && (l.filter.Reason == "" || l.filter.Reason == r.row.stuck) && l.oldEnough(r.row.stuckSince)
		}, func(l *listing) time.Time { return l.ago(l.filter.Older) }),
	rowStage(byPause, []string{ReasonPaused},
		func(l *listing, r *inspection) bool { return !r.row.pausedAt.IsZero() && l.oldEnough(r.row.pausedAt) },
		func(l *listing) time.Time { return l.ago(l.filter.Older) }),
	{
		name: "letters", reasons: []string{ReasonDeadLetter, ReasonRetrying}, find: findByDeadLetters,
		active: func(l *listing) bool { return len(l.allDeadLetters) > 0 },
		finds: func(_ *listing, r *inspection) bool {
			return slices.ContainsFunc(r.deadLetters, func(o deadLetter) bool { return o.blocks })
		},
	},
	{
		name: "aside", reasons: []string{ReasonDeadLetter}, find: findBlockedCommands,
		active: func(l *listing) bool { return l.relayed },
		finds:  func(_ *listing, r *inspection) bool { return r.firstCommand(CommandInfo.blockedAtRelay) != uuid.Nil },
		isFirstHit: func(_ *listing, r *inspection, c candidate) bool {
			return r.firstCommand(CommandInfo.blockedAtRelay) == c.command
		},
	},
	timerStage("overdue", ReasonTimerOverdue, "t.queue || '' = $1", "t.id + 0",
		func(*listing) time.Time { return time.Time{} }, func(l *listing) time.Time { return l.ago(stallThreshold) },
		func(l *listing, t TimerInfo) bool { return t.visible.Before(l.ago(stallThreshold)) }),
	timerStage("given up", ReasonDeadLetter, "t.queue = $1 AND t.attempts > 0", "t.name",
		func(l *listing) time.Time { return l.now.Add(timers.Never / 2) }, func(l *listing) time.Time { return l.now.Add(timers.Never).AddDate(1, 0, 0) },
		func(l *listing, t TimerInfo) bool {
			return t.Attempts > 0 && t.visible.After(l.now.Add(timers.Never/2))
		}),
	rowStage(index{"waiting", "s.waits_since IS NOT NULL", "s.waits_since"}, []string{ReasonReplyOverdue},
		func(l *listing, r *inspection) bool {
			return !r.row.waitsSince.IsZero() && r.row.waitsSince.Before(l.ago(max(l.overdue, l.filter.Older)))
		}, func(l *listing) time.Time { return l.ago(max(l.overdue, l.filter.Older)) }),
	backlogStage("commands", "commands", "q.id", func(l *listing) []int64 { return l.checkpoints[dispatcherName] },
		func(l *listing) bool {
			_, dispatcher := l.stalledConsumer(dispatcherName, time.Time{})
			_, relay := l.stalledConsumer(relayName, time.Time{})
			return dispatcher || l.relayed && relay
		}, CommandInfo.inTransit),
	backlogStage("ends", "", "CASE WHEN q.causation_id ~ '^[0-9a-f-]{36}$' THEN q.causation_id::uuid END", func(l *listing) []int64 { return l.checkpoints[store.RepliesConsumer(l.filter.Saga)] },
		func(l *listing) bool {
			_, stopped := l.stalledConsumer(store.RepliesConsumer(l.filter.Saga), time.Time{})
			return stopped
		}, CommandInfo.resultPending),
	unfinishedStage(flow.Running), unfinishedStage(flow.Compensating),
	timerStage("failed", ReasonRetrying, "t.queue = $1 AND t.attempts > 0", "t.name",
		func(*listing) time.Time { return time.Time{} }, func(l *listing) time.Time { return l.now.Add(timers.Never / 2) },
		func(l *listing, t TimerInfo) bool {
			return t.Attempts > 0 && t.visible.Before(l.now.Add(timers.Never/2))
		}),
	rowStage(index{"retrying", "s.retries_since IS NOT NULL", "s.retries_since"}, []string{ReasonRetrying},
		func(_ *listing, r *inspection) bool { return !r.row.retriesSince.IsZero() },
		func(l *listing) time.Time { return l.now.Add(timers.Never) }),
}

// oldEnough reports whether a problem that began at since satisfies Filter.Older.
func (l *listing) oldEnough(since time.Time) bool {
	return since.Before(l.ago(l.filter.Older)) || l.filter.Older == 0
}

// unfinishedStage returns a stage that finds all unfinished instances in a state. It is active only while their manager
// is stalled.
func unfinishedStage(state flow.State) *listStage {
	s := rowStage(index{string(state), fmt.Sprintf("s.ended_at IS NULL AND s.state = '%s'", state), "s.changed_at"}, []string{ReasonOutboxBlocked},
		func(_ *listing, r *inspection) bool { return !r.ended() && r.row.state == string(state) },
		func(l *listing) time.Time { return l.now.Add(timers.Never) })
	s.active = func(l *listing) bool {
		return (l.filter.State == "" || l.filter.State == string(state)) && len(l.stalledManager()) > 0
	}
	return s
}

// rowStage returns a stage that finds the instances in an index whose time column is before a cutoff.
func rowStage(by index, reasons []string, finds func(*listing, *inspection) bool, cutoff func(*listing) time.Time) *listStage {
	sql := fmt.Sprintf(`
SELECT s.key, s.run, %[1]s, s.state, s.stuck FROM {schema}.sagas s
 WHERE s.saga = $1 AND %[2]s AND %[1]s < $2 AND %[1]s >= $3 AND (%[1]s, s.key, s.run) > ($3, $4, $5) ORDER BY %[1]s, s.key, s.run LIMIT $6`, by.column, by.where)
	return &listStage{name: by.name, reasons: reasons, finds: finds, find: func(ctx context.Context, l *listing, from listCursor, limit int) ([]candidate, *listCursor, error) {
		byReason := by == byStuck && l.filter.Reason != ""
		if l.filter.State != "" || byReason {
			limit = bulk.MaxLimit // some rows will be skipped
		}
		until := cutoff(l)
		if l.filter.Older == 0 && by.name != "waiting" {
			until = l.now.Add(timers.Never)
		}
		rows, _ := l.tx.Query(ctx, l.sql(sql), l.filter.Saga, until, from.At, from.Key, from.Run, limit)
		var state, stuck string
		return l.scanCandidates(rows, limit, &from, []any{&from.Key, &from.Run, &from.At, &state, &stuck}, func() (candidate, bool) {
			return candidate{instanceID: instanceID{from.Key, from.Run}}, (l.filter.State == "" || state == l.filter.State) && (!byReason || stuck == l.filter.Reason)
		})
	}}
}

// scanCandidates scans each row into targets, some of which point into the cursor at and so advance it. It collects the
// candidates that accept approves. end is nil if there were fewer rows than limit.
func (l *listing) scanCandidates(rows pgx.Rows, limit int, at *listCursor, targets []any, accept func() (candidate, bool)) (found []candidate, end *listCursor, err error) {
	tag, err := pgx.ForEachRow(rows, targets, func() error {
		l.examined++
		if c, ok := accept(); ok {
			c.at = *at
			found = append(found, c)
		}
		return nil
	})
	if err != nil || tag.RowsAffected() < int64(limit) {
		return found, nil, err
	}
	return found, at, nil
}

// timerStage returns a stage that finds instances through the timers that become visible between two times. tiebreak is
// the second column of the index.
func timerStage(name, reason, where, tiebreak string, from, to func(*listing) time.Time, matches func(*listing, TimerInfo) bool) *listStage {
	sql := fmt.Sprintf(`
SELECT t.name, t.visible_at, t.id FROM {schema}.timers t
 WHERE %[1]s AND t.visible_at >= $2 AND t.visible_at < $3 AND (%[2]s) > ($2, $4) ORDER BY %[2]s LIMIT $5`, where, "t.visible_at, "+tiebreak)
	first := func(l *listing, r *inspection) (first *TimerInfo) {
		for n := range r.timers {
			if t := &r.timers[n]; matches(l, *t) && (first == nil || timerBefore(t, first, tiebreak)) {
				first = t
			}
		}
		return first
	}
	return &listStage{
		name: name, reasons: []string{reason},
		finds: func(l *listing, r *inspection) bool { return first(l, r) != nil },
		isFirstHit: func(l *listing, r *inspection, c candidate) bool {
			t := first(l, r)
			return t != nil && t.Name == c.timer
		},
		find: func(ctx context.Context, l *listing, at listCursor, limit int) ([]candidate, *listCursor, error) {
			var afterValue any = at.Number
			if tiebreak == "t.name" {
				afterValue = at.Name
			}
			rows, _ := l.tx.Query(ctx, l.sql(sql), store.TimerQueue(l.filter.Saga), cmp.Or(at.At, from(l)), to(l), afterValue, limit)
			return l.scanCandidates(rows, limit, &at, []any{&at.Name, &at.At, &at.Number}, func() (candidate, bool) {
				ref, timer, ok := store.ParseTimer(l.filter.Saga, at.Name)
				return candidate{instanceID: instanceID{ref.Key, ref.Run}, timer: timer}, ok
			})
		},
	}
}

// timerBefore reports whether x precedes y in the index with the given second column.
func timerBefore(x, y *TimerInfo, tiebreak string) bool {
	if c := x.visible.Compare(y.visible); c != 0 {
		return c < 0
	}
	if tiebreak == "t.name" {
		return x.Name < y.Name
	}
	return x.id < y.id
}
