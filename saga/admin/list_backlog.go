package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// firstCommand returns the ID of the first matching command, or the zero ID.
func (r *inspection) firstCommand(matches func(CommandInfo) bool) uuid.UUID {
	if n := slices.IndexFunc(r.commands, matches); n >= 0 {
		return r.commands[n].ID
	}
	return uuid.Nil
}

// backlogStage returns a stage that finds instances through the outbox messages that a consumer has not processed. An
// empty topic means the saga's replies. commandExpr is the SQL expression for the ID of a message's command.
func backlogStage(name, topic, commandExpr string, checkpoints func(*listing) []int64, active func(*listing) bool, matches func(CommandInfo) bool) *listStage {
	sql := fmt.Sprintf(listBacklogSQL, commandExpr)
	return &listStage{
		name: name, reasons: []string{ReasonOutboxBlocked}, active: active,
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
const listBacklogSQL = `
SELECT q.position, c.command, coalesce(c.key, ''), coalesce(c.run, 0) FROM (
  SELECT o.first_position AS position, o.id, o.topic, o.key, o.causation_id FROM {schema}.outbox o
   WHERE o.partition = $1 AND o.first_position > $2 ORDER BY o.first_position LIMIT $3) q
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
SELECT l.sequence, {schema}.partition_of(l.sequence, s.partitions), l.position FROM {schema}.store s, LATERAL (
  SELECT l.sequence, l.position FROM {schema}.letters l
   WHERE l.consumer = 'outbox-relay' AND l.version = $1 AND l.topic = 'commands' AND l.state IN ('retrying', 'parked')
     AND l.sequence >= $2 AND (l.sequence > $2 OR $3) ORDER BY l.sequence, l.position LIMIT 1) l`

	blockedCommandsSQL = `
SELECT x.command, x.key, x.run FROM (
  SELECT l.id FROM {schema}.letters l WHERE l.consumer = 'outbox-relay' AND l.version = $1 AND l.topic = 'commands' AND l.sequence = $2
     AND l.state IN ('retrying', 'parked') ORDER BY l.position LIMIT 100) l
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
