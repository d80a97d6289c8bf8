package inboxworker

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// latestPlan is the plan for mode Latest. It skips messages whose version is not higher than the last one applied.
type latestPlan struct {
	plan
	keys     []string
	versions []int64
	seen     map[string]int64 // the last applied version of each entity
}

func (p *plan) latest() (consumer.Plan, error) {
	l := &latestPlan{plan: *p, keys: make([]string, len(p.events)), versions: make([]int64, len(p.events))}
	for i, e := range p.events {
		var err error
		if l.keys[i], l.versions[i], err = p.in.entityVersion(e); err != nil {
			return nil, &consumer.EventError{Index: i, Err: err}
		}
	}
	return l, nil
}

// entityVersion returns the entity key and version of a message. The keys are stored, so their form must not change.
func (in *Inbox) entityVersion(e eventstore.RecordedEvent) (string, int64, error) {
	switch {
	case in.cfg.Latest != nil:
		key, version, err := in.cfg.Latest(inbox.Message{RecordedEvent: e, Topic: in.cfg.Topic})
		return tenancy.Key(tenancy.Of(&e.EventData), key), version, err
	case e.Version > 0:
		return "stream " + e.Stream.String(), int64(e.Version), nil
	}
	return "key " + e.PartitionKey, e.Position.Ordinal(), nil
}

// Load implements [consumer.Plan].
func (p *latestPlan) Load(b *pgx.Batch) {
	p.plan.Load(b)
	keys := slices.Compact(slices.Sorted(slices.Values(p.keys)))
	p.seen = make(map[string]int64, len(keys))
	b.Queue(p.in.sql(versionsSQL), p.in.ref.Name, p.in.ref.Version, keys).Query(func(rows pgx.Rows) error {
		return scanVersions(rows, p.seen)
	})
}

// scanVersions adds the result of versionsSQL to versions.
func scanVersions(rows pgx.Rows, versions map[string]int64) error {
	var key string
	var version int64
	_, err := pgx.ForEachRow(rows, []any{&key, &version}, func() error { versions[key] = version; return nil })
	return err
}

// Apply implements [consumer.Plan].
func (p *latestPlan) Apply(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	guarded := consumer.Guard(tx)
	updated := map[string]int64{}
	for i, key := range p.keys {
		if last, ok := p.seen[key]; ok && p.versions[i] <= last {
			p.in.state.repeated.Add(1)
			continue
		}
		if err := p.handleMessage(ctx, tx, guarded, i); err != nil {
			return &consumer.EventError{Index: i, Err: err}
		}
		if state := p.states[tenancy.Of(&p.events[i].EventData)]; state != tenancy.Deleting && state != tenancy.Deleted {
			p.seen[key], updated[key] = p.versions[i], p.versions[i]
		}
	}
	if len(updated) > 0 {
		p.in.queueVersions(b, updated)
	}
	return nil
}

// queueVersions queues the statement that raises the stored versions of the given keys.
func (in *Inbox) queueVersions(b *pgx.Batch, updated map[string]int64) {
	var keys []string
	var versions []int64
	for key, version := range updated {
		keys, versions = append(keys, key), append(versions, version)
	}
	b.Queue(in.sql(saveVersionsSQL), in.ref.Name, in.ref.Version, keys, versions)
}

const (
	versionsSQL = `SELECT key, last FROM {schema}.inbox_versions WHERE consumer = $1 AND version = $2 AND key = ANY ($3::text[])`

	saveVersionsSQL = `
INSERT INTO {schema}.inbox_versions AS v (consumer, version, key, last)
SELECT $1, $2, u.key, u.last FROM unnest($3::text[], $4::bigint[]) AS u(key, last) ORDER BY u.key
ON CONFLICT (consumer, version, key) DO UPDATE SET last = excluded.last WHERE v.last < excluded.last`
)

// span is a range of one partition's positions whose messages have not arrived.
type span struct {
	partition   int
	after, upTo eventstore.Position
	since       time.Time
}

// trackMissed records the ranges of missing messages in mode Latest, which reports them instead of waiting. A late
// message splits the range that contains it.
func (f *feed) trackMissed(it *item) {
	p, reached := it.Partition, f.reached[it.Partition]
	if it.Position.After(reached) {
		started := f.in.cfg.StartAt == inbox.AtBeginning || !reached.IsZero()
		if started && it.Previous.After(reached) && len(f.missed) < f.in.cfg.HoldAtMost {
			f.missed = append(f.missed, span{p, reached, it.Previous, it.since})
		}
		f.reached[p] = it.Position
		return
	}
	i := slices.IndexFunc(f.missed, func(s span) bool {
		return s.partition == p && it.Position.After(s.after) && !it.Position.After(s.upTo)
	})
	if i < 0 || it.Kind == outbox.KindHead {
		return
	}
	before, behind := f.missed[i], f.missed[i]
	before.upTo, behind.after = it.Previous, it.Position
	rest := slices.DeleteFunc([]span{before, behind}, func(s span) bool { return !s.upTo.After(s.after) })
	f.missed = slices.Replace(f.missed, i, i+1, rest...)
}

// reportMissed logs and removes the spans that are older than Config.GapAfter.
func (f *feed) reportMissed(now time.Time) {
	n := 0
	for n < len(f.missed) && now.Sub(f.missed[n].since) >= f.in.cfg.GapAfter {
		n++
	}
	if n == 0 {
		return
	}
	first := f.missed[0]
	f.in.state.log.Warn("inbox has missed messages; their entities are stale until their next version: check the broker's limits",
		"gaps", n, "partition", first.partition, "after", first.after, "up_to", first.upTo)
	f.missed = slices.Delete(f.missed, 0, n)
}
