package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// consumerStatus is the state of one consumer at the time of the inspection. Its name is empty if it is not registered.
type consumerStatus struct {
	name           string
	version        int
	state, reason  string
	since          time.Time
	segments, live int       // all segments, and those with an unexpired lease
	committedAt    time.Time // the latest commit of any segment
	leaseExpiry    time.Time // the latest lease expiry
	checkpoint     int64     // the lowest of any segment
}

// statusAt judges the leases by now, which can be a simulated time.
func statusAt(c progress.Consumer, now time.Time) consumerStatus {
	status := consumerStatus{
		name: c.Name, version: c.Version, state: c.State, reason: c.Reason, since: c.Since,
		segments: len(c.Segments), checkpoint: c.Slowest().Checkpoint,
	}
	for _, s := range c.Segments {
		if s.ExpiresAt.After(now) {
			status.live++
		}
		status.committedAt = latest(status.committedAt, s.CommittedAt)
		status.leaseExpiry = latest(status.leaseExpiry, s.ExpiresAt)
	}
	return status
}

// describe returns the consumer's state as a predicate, such as "has never run".
func (c consumerStatus) describe() string {
	switch {
	case c.name == "":
		return "has never run"
	case c.state != "running":
		text := "is " + c.state
		if c.reason != "" {
			text += " (" + sanitize(c.reason, 200) + ")"
		}
		return text
	case c.live == 0:
		return "is not running in any process"
	case c.live < c.segments:
		return fmt.Sprintf("runs for %d of %d segments", c.live, c.segments)
	}
	return "runs"
}

// lacksWorker reports whether any segment is without a running worker.
func (c consumerStatus) lacksWorker() bool {
	return c.name == "" || c.state != "running" || c.live < c.segments
}

const (
	dispatcherName = "commands"
	relayName      = "outbox-relay"
)

func (r *inspection) readConsumers(ctx context.Context, partitions int) error {
	names := []string{store.EventsConsumer(r.row.saga), store.RepliesConsumer(r.row.saga), dispatcherName, relayName}
	all, err := progress.Read(ctx, r.tx, progress.Query{Schema: r.schema, Names: names})
	if err != nil {
		return err
	}
	r.consumers, r.checkpoints = map[string]consumerStatus{}, map[string][]int64{}
	for _, c := range all {
		r.consumers[c.Name] = statusAt(c, r.now) // they are ordered by version, so the highest wins
	}
	for _, name := range names[1:] { // the consumers of the outbox
		applied, err := registry.Progress(ctx, r.tx, registry.Ref{Store: r.schema, Name: name, Version: r.consumers[name].version})
		if err != nil {
			return err
		}
		r.checkpoints[name] = make([]int64, partitions)
		copy(r.checkpoints[name], applied)
	}
	return r.tx.QueryRow(ctx, r.sql(relayedSQL), relayName, r.consumers[relayName].version).Scan(&r.relayed, &r.lastDrawn)
}

const relayedSQL = `SELECT EXISTS (SELECT FROM {schema}.outbox_tails t WHERE t.consumer = $1 AND t.version = $2 AND t.topic = 'commands'),
       coalesce((` + eventlog.LastDrawnSQL + `), 0)`

// deadLetter is an unresolved dead letter of one of the saga's consumers.
type deadLetter struct {
	LetterInfo
	causation, correlation, tenant string
	partitionKey, streamKey        string // streamKey is the stream ID without its category
	blocks                         bool   // it blocks the instance, rather than only sharing its correlation ID
}

// maxDeadLettersRead limits the dead letters read per consumer. They are matched in memory, because no index relates them
// to instances.
const maxDeadLettersRead = 2000

func (r *inspection) readDeadLetters(ctx context.Context) error {
	for _, name := range []string{store.EventsConsumer(r.row.saga), store.RepliesConsumer(r.row.saga)} {
		c, known := r.consumers[name]
		if !known {
			continue
		}
		rows, _ := r.tx.Query(ctx, r.sql(deadLettersSQL), name, c.version, maxDeadLettersRead)
		letters, err := bulk.Collect(rows, func(l *deadLetter) []any {
			return []any{&l.ID, &l.Consumer, &l.Version, &l.State, &l.Type, &l.Error, &l.FailedAt, &l.causation, &l.correlation, &l.partitionKey, &l.streamKey, &l.tenant}
		})
		if err != nil {
			return err
		}
		for n := 0; r.hasTenants && n < len(letters); n++ { // a partition key without a dash is stored as "-tenant/key"
			letters[n].partitionKey = strings.TrimPrefix(letters[n].partitionKey, "-")
		}
		r.allDeadLetters = append(r.allDeadLetters, letters...)
	}
	return nil
}

// maxDeadLettersShown bounds the dead letters reported per consumer.
const maxDeadLettersShown = 10

// matchDeadLetters selects the dead letters that are related to the instance. An instance that has ended is blocked only by
// a late answer to one of its own commands.
func (r *inspection) matchDeadLetters() {
	caused := map[string]bool{}
	for _, c := range r.commands {
		caused[c.ID.String()] = true
	}
	var correlated []deadLetter
	for _, l := range r.allDeadLetters {
		if r.hasTenants && (l.tenant == "" || !tenancy.Owns(l.tenant, r.row.key)) {
			continue
		}
		l.blocks = caused[l.causation] || !r.ended() && (l.partitionKey == r.row.key || l.streamKey == r.row.key)
		switch {
		case l.blocks:
			r.deadLetters = append(r.deadLetters, l)
		case r.row.correlation != "" && l.correlation == r.row.correlation:
			correlated = append(correlated, l)
		}
	}
	r.deadLetters = append(r.deadLetters, correlated...)
	shown := map[string]int{}
	r.deadLetters = slices.DeleteFunc(r.deadLetters, func(l deadLetter) bool {
		shown[l.Consumer]++
		return shown[l.Consumer] > maxDeadLettersShown
	})
}

// deadLettersSQL orders its inner query to match the index of open dead letters.
const deadLettersSQL = `
SELECT k.letter, k.consumer, k.version, k.state, k.type, k.error, k.last_failed_at, k.causation_id, k.correlation_id, k.sequence, k.tail, k.tenant FROM (
  SELECT l.letter, l.consumer, l.version, l.state, l.type, left(coalesce(l.errors[1], ''), 2000) AS error, l.last_failed_at, l.causation_id,
         l.correlation_id, l.sequence, substr(l.stream_id, strpos(l.stream_id, '-') + 1) AS tail, l.position, l.tenant
    FROM (` + parking.OpenSQL + `) l WHERE l.consumer = $1 AND l.version = $2
   ORDER BY l.topic, l.sequence, l.position LIMIT $3) k
 ORDER BY k.position`
