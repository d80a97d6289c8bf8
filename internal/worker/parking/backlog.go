package parking

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func (k BlockedKey) covers(partition int) bool {
	return k.Partition <= partition && partition <= k.LastPartition
}

// Holds reports whether e has the tenant and one of the partitions of the backlog k.
func (k BlockedKey) Holds(e *eventstore.RecordedEvent) bool {
	return tenancy.Of(&e.EventData) == k.Tenant && k.covers(e.Partition)
}

func lastPartitionOf(k BlockedKey) *int {
	if k.Tenant == "" {
		return nil
	}
	return &k.LastPartition
}

// Backlogs yields the backlogs in no particular order.
func (s *Set) Backlogs() iter.Seq[BlockedKey] {
	return func(yield func(BlockedKey) bool) {
		for _, entries := range s.backlogs {
			for _, e := range entries {
				if !yield(e.BlockedKey) {
					return
				}
			}
		}
	}
}

// Behind returns the tenants that have a backlog, or nil. The map is never modified, so other goroutines may read it.
func (s *Set) Behind() map[string]struct{} {
	if s.behind == nil && len(s.backlogs) > 0 {
		s.behind = make(map[string]struct{}, len(s.backlogs))
		for tenant := range s.backlogs {
			s.behind[tenant] = struct{}{}
		}
	}
	return s.behind
}

func (s *Set) putBacklog(key BlockedKey) *entry {
	e, ok := s.byKey[key.Key]
	if !ok {
		e = &entry{heapIndex: -1}
		s.byKey[key.Key] = e
		s.backlogs[key.Tenant] = append(s.backlogs[key.Tenant], e)
		s.behind = nil
	}
	e.BlockedKey = key
	return e
}

func (s *Set) removeBacklog(e *entry) {
	s.backlogs[e.Tenant] = slices.DeleteFunc(s.backlogs[e.Tenant], func(other *entry) bool { return other == e })
	if len(s.backlogs[e.Tenant]) == 0 {
		delete(s.backlogs, e.Tenant)
		s.behind = nil
	}
}

// backlogsOf yields the stored and the new backlogs of a tenant.
func (c *Changes) backlogsOf(tenant string) iter.Seq[BlockedKey] {
	return func(yield func(BlockedKey) bool) {
		for _, e := range c.set.backlogs[tenant] {
			if !yield(e.BlockedKey) {
				return
			}
		}
		for _, k := range c.newBacklogs {
			if key := c.byKey[k].key; key.Tenant == tenant && !yield(key) {
				return
			}
		}
	}
}

// BacklogOf returns the stored or new backlog of a tenant that covers a partition.
func (c *Changes) BacklogOf(tenant string, partition int) (BlockedKey, bool) {
	for b := range c.backlogsOf(tenant) {
		if b.covers(partition) {
			return b, true
		}
	}
	return BlockedKey{}, false
}

// TenantsBehind returns the number of tenants with a backlog. It may count a tenant with a new one twice.
func (c *Changes) TenantsBehind() int { return len(c.set.backlogs) + len(c.newBacklogs) }

// SetAside starts a backlog with the event e of a tenant. It covers the partitions from first to last, as far as the
// tenant's other backlogs do not. None of those may cover the partition of e.
func (c *Changes) SetAside(tenant string, e *eventstore.RecordedEvent, first, last int, now time.Time) {
	for b := range c.backlogsOf(tenant) {
		if b.LastPartition < e.Partition {
			first = max(first, b.LastPartition+1)
		} else {
			last = min(last, b.Partition-1)
		}
	}
	k := Key{PartitionKey: control.BacklogKey(tenant, first)}
	ch := c.block(k, first, e.Position, now)
	ch.key.Tenant = tenant
	ch.key.LastPartition = last
	c.newBacklogs = append(c.newBacklogs, k)
	c.Skip(k, e.Position)
	ch.counted = e.Position
}

// Keys returns the number of stored and new blocked keys of a tenant, and that of all tenants. Backlogs do not count.
func (c *Changes) Keys(tenant string) (own, all int) {
	own = c.set.byTenant[tenant]
	all = c.set.counts.Retrying + c.set.counts.Parked + c.set.counts.Draining
	for k, ch := range c.byKey {
		if ch.existed || ch.removed || ch.key.Tenant != "" {
			continue
		}
		all++
		if tenancy.OfKey(k.PartitionKey) == tenant {
			own++
		}
	}
	return own, all
}

// HoldsUp reports whether a tenant has a stored or new backlog or blocked key.
func (c *Changes) HoldsUp(tenant string) bool {
	for range c.backlogsOf(tenant) {
		return true
	}
	own, _ := c.Keys(tenant)
	return own > 0
}

// SplitBacklogs divides the backlogs that span several segments, which happens when the segments change. Every owner
// calls it before [Load], so no owner has loaded such a backlog.
func (o Owner) SplitBacklogs(ctx context.Context, db pgsql.DB) error {
	if _, err := pgsql.ReadCommitted(db).Exec(ctx, o.sql(splitBacklogsSQL), o.Consumer, o.Version); err != nil {
		return fmt.Errorf("parking: divide the backlogs of %q among its segments: %w", o.Consumer, err)
	}
	return nil
}

// splitBacklogsSQL shortens each backlog to the segment in which it begins, and adds one for each further segment.
var splitBacklogsSQL = `
WITH wide AS MATERIALIZED (
  SELECT p.sequence, p.partition, p.last_partition, p.first_position, p.last_position, p.since, g.last_partition AS kept,
         p.queued::float8 / (p.last_partition - p.partition + 1) AS per_partition
    FROM {schema}.parked p JOIN {schema}.segments g USING (consumer, version)
   WHERE p.consumer = $1 AND p.version = $2 AND p.partition BETWEEN g.first_partition AND g.last_partition AND p.last_partition > g.last_partition
   ORDER BY p.sequence FOR UPDATE OF p),
shortened AS (
  UPDATE {schema}.parked p SET last_partition = w.kept, queued = w.per_partition * (w.kept - w.partition + 1)
    FROM wide w WHERE p.consumer = $1 AND p.version = $2 AND p.topic = '' AND p.sequence = w.sequence)
INSERT INTO {schema}.parked (consumer, version, sequence, partition, last_partition, state, first_position, last_position, queued, since)
SELECT $1, $2, ` + control.BacklogKeySQL("{schema}.tenant_of(w.sequence)", "g.first_partition") + `, g.first_partition, e.last, 'draining',
       w.first_position, w.last_position, w.per_partition * (e.last - g.first_partition + 1), w.since
  FROM wide w JOIN {schema}.segments g ON g.consumer = $1 AND g.version = $2 AND g.first_partition BETWEEN w.kept + 1 AND w.last_partition,
       LATERAL (SELECT least(g.last_partition, w.last_partition) AS last) e`
