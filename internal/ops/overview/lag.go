package overview

import (
	"cmp"
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// maxCounted is the number of rows at which a count stops.
const maxCounted = 10_000

func (r *reader) counter() progress.Counter {
	k := progress.Counter{DB: r.tx, Schema: r.Schema, Head: r.Log.SafeHead, Distance: r.Log.distance}
	if len(r.Tenants)+len(r.waiting) > 0 { // in earlier releases, a paused tenant's commands hold the dispatcher's checkpoint
		k.Unfinished = r.withoutPaused(unfinishedSQL) + r.outsideTable()
	}
	return k
}

// outsideTable returns a further condition for the outbox row m, which leaves out the commands in the table.
func (r *reader) outsideTable() string {
	if len(r.waiting) == 0 {
		return ""
	}
	return " AND NOT " + queue.HasPositionSQL("m.first_position")
}

const unfinishedSQL = `{served} AND (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = m.id) IS NULL
  AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = m.id), 'sent') = 'sent'`

func (r *reader) backlog(b progress.Backlog, err error) (Backlog, error) {
	return Backlog{Count: b.Count, Age: r.age(b.Oldest), Estimated: b.Estimated}, err
}

// readUnconsumed looks for messages that wait for a relay or dispatcher that has never run, and so has no row.
func (r *reader) readUnconsumed(ctx context.Context) (err error) {
	if r.noRelay {
		r.Outbox, err = r.backlog(r.counter().SampleOutbox(ctx, false, ""))
	}
	if err != nil || slices.ContainsFunc(r.Consumers, func(c Consumer) bool { return c.Kind == registry.Dispatcher }) {
		return err
	}
	lag, err := r.backlog(r.counter().SampleOutbox(ctx, true, ""))
	c := Consumer{Name: "commands", Version: 1, Kind: registry.Dispatcher, State: NoWorker, Lag: lag, Owners: []string{}, Segments: []Segment{{Lag: lag}}}
	r.addWaiting(&c)
	if c.Lag.Count > 0 {
		c.NoWorkerFor = c.Lag.Age
		r.Consumers = append(r.Consumers, c)
		slices.SortStableFunc(r.Consumers, func(a, b Consumer) int { return cmp.Compare(a.Name, b.Name) })
	}
	return err
}
