package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/timers"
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
	timerStage("held", ReasonDeadLetter, "t.queue || '' = $1 AND "+timers.IsHeldSQL("t"), "t.id + 0",
		func(l *listing) time.Time { return l.now.Add(timers.PausedOffset) }, func(l *listing) time.Time { return l.now.Add(timers.HeldOffset).AddDate(1, 0, 0) },
		func(_ *listing, t TimerInfo) bool { return t.held() }),
	rowStage(index{"waiting", "s.waits_since IS NOT NULL", "s.waits_since"}, []string{ReasonReplyOverdue},
		func(l *listing, r *inspection) bool {
			return !r.row.waitsSince.IsZero() && r.row.waitsSince.Before(l.ago(max(l.overdue, l.filter.Older)))
		}, func(l *listing) time.Time { return l.ago(max(l.overdue, l.filter.Older)) }),
	backlogStage("commands", ReasonOutboxBlocked, "commands", "q.id", (*listing).dispatcherCheckpoints,
		func(l *listing) bool {
			_, dispatcher := l.stalledConsumer(dispatcherName, time.Time{})
			_, relay := l.stalledConsumer(relayName, time.Time{})
			return dispatcher || l.relayed && relay
		}, outsideTable(CommandInfo.inTransit)),
	tableStage("queued", ReasonOutboxBlocked, queue.All, (*listing).lacksDispatcher, CommandInfo.inTransit),
	tableStage("handed over", ReasonOutboxBlocked, queue.HandedOver, nil, CommandInfo.lacksHandler),
	backlogStage("ends", ReasonOutboxBlocked, "", "CASE WHEN q.causation_id ~ '^[0-9a-f-]{36}$' THEN q.causation_id::uuid END", func(l *listing) []int64 { return l.checkpoints[store.RepliesConsumer(l.filter.Saga)] },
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
	backlogStage("failed commands", ReasonRetrying, "commands", "q.id", (*listing).dispatcherCheckpoints, nil, outsideTable(CommandInfo.retrying)),
	tableStage("failing", ReasonRetrying, queue.Failing, nil, CommandInfo.retrying),
}

func (l *listing) dispatcherCheckpoints() []int64 { return l.checkpoints[dispatcherName] }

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
		if c, ok := accept(); ok && tenancy.Owns(l.filter.Tenant, c.key) {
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
				ref, timer, ok := flow.ParseTimer(l.filter.Saga, at.Name)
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

// firstCommand returns the ID of the first matching command, or the zero ID.
func (r *inspection) firstCommand(matches func(CommandInfo) bool) uuid.UUID {
	if n := slices.IndexFunc(r.commands, matches); n >= 0 {
		return r.commands[n].ID
	}
	return uuid.Nil
}

// backlogStage returns a stage that finds instances through the outbox messages that a consumer has not processed. An
// empty topic means the saga's replies. commandExpr is the SQL expression for the ID of a message's command.
func backlogStage(name, reason, topic, commandExpr string, checkpoints func(*listing) []int64, active func(*listing) bool, matches func(CommandInfo) bool) *listStage {
	sql := fmt.Sprintf(listBacklogSQL, commandExpr)
	return &listStage{
		name: name, reasons: []string{reason}, active: active,
		finds:      func(_ *listing, r *inspection) bool { return r.firstCommand(matches) != uuid.Nil },
		isFirstHit: func(_ *listing, r *inspection, c candidate) bool { return r.firstCommand(matches) == c.command },
		find: func(ctx context.Context, l *listing, from listCursor, limit int) (found []candidate, end *listCursor, err error) {
			topic := cmp.Or(topic, store.RepliesConsumer(l.filter.Saga))
			for all := checkpoints(l); from.Partition < len(all); {
				from.Number = max(from.Number, all[from.Partition])
				more, next, err := l.searchBacklog(ctx, sql, from.Partition, topic, nil, from, limit)
				if err != nil {
					return nil, nil, err
				}
				from = *cmp.Or(next, &listCursor{Order: name, Partition: from.Partition + 1})
				if found = append(found, more...); len(found) >= limit || l.examined >= bulk.MaxScanned {
					return found, &from, nil
				}
			}
			return found, nil, nil
		},
	}
}

// searchBacklog reads the next outbox rows of a partition, and returns the instances behind the messages of a topic. If
// key is not nil, only messages with that key count.
func (l *listing) searchBacklog(ctx context.Context, sql string, partition int, topic string, key *string, at listCursor, limit int) ([]candidate, *listCursor, error) {
	limit = max(limit, 500)
	rows, _ := l.tx.Query(ctx, l.sql(sql), partition, at.Number, limit, topic, l.filter.Saga, key)
	var c candidate
	return l.scanCandidates(rows, limit, &at, []any{&at.Number, &c.command, &c.key, &c.run}, func() (candidate, bool) { return c, c.run > 0 })
}

// listBacklogSQL also returns the rows of other topics, so that its limit bounds the scan.
var listBacklogSQL = `
SELECT q.position, c.command, coalesce(c.key, ''), coalesce(c.run, 0)
  FROM ` + eventlog.PartitionRowsSQL("o.first_position AS position, o.id, o.topic, o.key, o.causation_id", "$1", "$2", "$3") + ` q
  LEFT JOIN LATERAL (SELECT x.command, x.key, x.run FROM {schema}.saga_commands x
                      WHERE q.topic = $4 AND ($6::text IS NULL OR q.key = $6) AND x.command = %s AND x.saga = $5 AND x.run > 0 OFFSET 0) c ON true
 ORDER BY q.position`

// findBlockedCommands finds instances through the relay's dead letters and the commands queued behind them.
func findBlockedCommands(ctx context.Context, l *listing, from listCursor, limit int) (found []candidate, end *listCursor, err error) {
	relay := l.consumers[relayName].version
	for {
		// Continue with the cursor's key if it has more rows, and otherwise with the next blocked key.
		var key string
		var partition int
		var position int64
		err := l.tx.QueryRow(ctx, l.sql(nextBlockedKeySQL), relay, from.Name, from.Number > 0).Scan(&key, &partition, &position)
		switch {
		case errors.Is(err, pgx.ErrNoRows):
			return found, nil, nil
		case err != nil:
			return nil, nil, err
		}
		if key != from.Name {
			from = listCursor{Order: "aside", Name: key, Number: position - 1}
		}
		if from.Number == position-1 { // the dead letter's own outbox row may have been removed
			rows, _ := l.tx.Query(ctx, l.sql(blockedCommandsSQL), relay, key, l.filter.Saga)
			found, err = pgx.AppendRows(found, rows, func(row pgx.CollectableRow) (candidate, error) {
				c := candidate{at: from}
				err := row.Scan(&c.command, &c.key, &c.run)
				return c, err
			})
			if err != nil {
				return nil, nil, err
			}
		}
		more, next, err := l.searchBacklog(ctx, fmt.Sprintf(listBacklogSQL, "q.id"), partition, "commands", &key, from, limit)
		if err != nil {
			return nil, nil, err
		}
		found, from = append(found, more...), *cmp.Or(next, &listCursor{Order: "aside", Name: key})
		if l.examined++; len(found) >= limit || l.examined >= bulk.MaxScanned {
			return found, &from, nil
		}
	}
}

const (
	// nextBlockedKeySQL steps through the index of open dead letters, one key at a time.
	nextBlockedKeySQL = `
SELECT l.sequence, {schema}.partition_of(l.sequence, ` + eventlog.PartitionsSQL + `), l.position FROM (
  SELECT l.sequence, l.position FROM (` + parking.OpenSQL + `) l
   WHERE l.consumer = 'outbox-relay' AND l.version = $1 AND l.topic = 'commands'
     AND l.sequence >= $2 AND (l.sequence > $2 OR $3) ORDER BY l.sequence, l.position LIMIT 1) l`

	blockedCommandsSQL = `
SELECT x.command, x.key, x.run FROM (
  SELECT l.id FROM (` + parking.OpenSQL + `) l WHERE l.consumer = 'outbox-relay' AND l.version = $1 AND l.topic = 'commands' AND l.sequence = $2
   ORDER BY l.position LIMIT 100) l
 CROSS JOIN LATERAL (SELECT c.command, c.key, c.run FROM {schema}.saga_commands c WHERE c.command = l.id AND c.saga = $3 AND c.run > 0 OFFSET 0) x`
)

// findByDeadLetters finds instances through the dead letters of the saga's own consumers.
func findByDeadLetters(ctx context.Context, l *listing, from listCursor, limit int) (found []candidate, end *listCursor, err error) {
	var causes, keys []string
	for _, o := range l.allDeadLetters {
		if _, err := uuid.Parse(o.causation); err == nil {
			causes = append(causes, o.causation)
		}
		keys = append(keys, o.partitionKey, o.streamKey)
	}
	slices.Sort(keys)
	rows, _ := l.tx.Query(ctx, l.sql(listByDeadLettersSQL), l.filter.Saga, causes, slices.Compact(keys), from.Key, from.Run, limit)
	return l.scanCandidates(rows, limit, &from, []any{&from.Key, &from.Run}, func() (candidate, bool) {
		return candidate{instanceID: instanceID{from.Key, from.Run}}, true
	})
}

// listByDeadLettersSQL assumes that an unfinished run is among the latest 20 runs of its key.
const listByDeadLettersSQL = `
SELECT c.key, c.run FROM unnest($2::text[]) u(id)
 CROSS JOIN LATERAL (SELECT x.key, x.run FROM {schema}.saga_commands x WHERE x.command = u.id::uuid AND x.saga = $1 AND x.run > 0 OFFSET 0) c
 WHERE (c.key, c.run) > ($4, $5)
UNION
SELECT s.key, s.run FROM unnest($3::text[]) u(key)
 CROSS JOIN LATERAL (SELECT x.key, x.run, x.ended_at FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = u.key ORDER BY x.run DESC LIMIT 20) s
 WHERE s.ended_at IS NULL AND (s.key, s.run) > ($4, $5)
ORDER BY 1, 2 LIMIT $6`
