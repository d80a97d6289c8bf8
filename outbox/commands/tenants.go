package commands

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox/commands/internal/fair"
)

var (
	errPaused = errors.New("commands: the command waits until its tenant is served again")
	errGone   = errors.New("commands: the command's tenant was deleted or has moved")
)

// checkTenant returns errPaused or errGone if the command must not run. Unless fresh is set, it may use a cache.
func (d *Dispatcher) checkTenant(ctx context.Context, e *entry, fresh bool) error {
	if e.tenant == "" {
		return nil
	}
	table := tenantsql.Table{DB: d.db, Schema: d.schema}
	if !fresh {
		if _, err := d.tenants.Admit(tenancy.AsCaller(ctx), table, e.tenant); err == nil {
			return nil
		}
	}
	row, err := table.Get(ctx, e.tenant)
	switch row.State {
	case tenancy.Suspended, tenancy.Leaving, tenancy.Arriving:
		return errPaused
	case tenancy.Left, tenancy.Deleting, tenancy.Deleted:
		return errGone
	}
	if e.retry.failures > 0 && row.Since.After(e.retry.since) { // a pause does not use up RetryFor
		e.retry.since = row.Since
	}
	return err
}

// unlessDeleted makes a statement that stores operations skip deleted tenants, whose last handlers may return late.
func (d *Dispatcher) unlessDeleted(sql string, entries []*entry) string {
	if !slices.ContainsFunc(entries, func(e *entry) bool { return e.tenant != "" }) {
		return sql
	}
	return strings.Replace(sql, "\nON CONFLICT", d.expand(`
 WHERE `+tenantsql.StateSQL(tenantsql.OwnerSQL("u.scope"))+` NOT IN ('deleting', 'deleted')
ON CONFLICT`), 1)
}

func (q *keyQueues) usage() fair.Buffer {
	return fair.Buffer{Used: fair.Size{Count: q.count, Bytes: q.bytes}, Limit: fair.Size{Count: q.maxBuffered, Bytes: maxBufferedBytes}, Depth: q.depth}
}

// before reports whether k gets a worker before other. Ranks decide only within a tenant.
func (k *keyQueue) before(other *keyQueue) bool {
	order := k.share.Compare(other.share)
	return order < 0 || order == 0 && k.rank < other.rank
}

// next returns the index of the key in a line that runs first, among those that match. It returns -1 if there is none.
func (q *keyQueues) next(line []*keyQueue, match func(*fair.Share) bool) int {
	first := -1
	for i, k := range line {
		if (match == nil || match(k.share)) && (first < 0 || k.before(line[first])) {
			if first = i; len(q.shares.All) < 2 {
				break
			}
		}
	}
	return first
}

// takeSpare returns a command for a spare worker, or nil. Without them, a tenant that is quiet or has no worker would wait
// until a slow handler of another tenant returns. The caller holds mu.
func (l *leader) takeSpare() *entry {
	spare := min(l.cfg.Workers/4+1, maxHung/2)
	if len(l.queues.shares.All) < 2 || int(l.busy.Load()) >= l.cfg.Workers+spare || len(l.finished) >= 2*l.cfg.BatchSize || l.resultBytes >= maxBufferedBytes {
		return nil
	}
	plenty := int(l.busy.Load()) < l.cfg.Workers+spare/2 // the other half is for quiet tenants only
	if i := l.queues.next(l.queues.ready, func(s *fair.Share) bool {
		return s.Quiet(l.cfg.Workers) && s.Running < spare || plenty && s != nil && s.Running == 0
	}); i >= 0 {
		return l.queues.take(i)
	}
	return nil
}

// setPaused replaces the paused tenants, and moves their keys to or from the list q.paused.
func (q *keyQueues) setPaused(paused map[string]bool) {
	q.shares.Paused = paused
	for _, k := range q.keys {
		if paused[k.tenant] != (k.line == &q.paused) && q.unlist(k) {
			q.enqueue(k)
		}
	}
}

// readPaused reads which tenants are paused.
func (l *leader) readPaused() error {
	var names []string
	if err := l.query(l.work, l.db, collectInto(&names), pausedTenantsSQL); err != nil {
		return fmt.Errorf("commands: read the paused tenants: %w", err)
	}
	paused := map[string]bool{}
	for _, name := range names {
		paused[name] = true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queues.setPaused(paused)
	l.schedule()
	return nil
}

// pollPaused checks once per requestPoll whether the paused tenants that have commands are served again.
func (l *leader) pollPaused() error {
	var oldest *fair.Share
	l.mu.Lock()
	for tenant := range l.queues.shares.Paused {
		if s := l.queues.shares.All[tenant]; s != nil && (oldest == nil || s.Since.Before(oldest.Since)) {
			oldest = s
		}
	}
	stale := oldest != nil && time.Since(oldest.Since) > maxHold && !l.stopping()
	l.mu.Unlock()
	if oldest == nil {
		l.nextPaused = time.Time{}
	}
	if oldest == nil || time.Now().Before(l.nextPaused) {
		return nil
	}
	if l.nextPaused = time.Now().Add(requestPoll); stale {
		return errors.Join(l.requeue(oldest), l.readPaused())
	}
	return l.readPaused()
}

// releaseDeleted ends the waits of the commands whose tenants are deleted, so that the workers drop them. Otherwise they
// would hold the checkpoint until their retries are due, or use up the turns of a limit.
func (l *leader) releaseDeleted() error {
	q := &l.queues
	waiting := map[string]bool{}
	l.mu.Lock()
	for _, k := range q.keys {
		if k.tenant != "" && (!k.due.IsZero() || k.line != nil && k.line != &q.ready && k.line != &q.paused) {
			waiting[k.tenant] = true
		}
	}
	l.mu.Unlock()
	if len(waiting) == 0 {
		return nil
	}
	var deleted []string
	if err := l.query(l.work, l.db, collectInto(&deleted), deletedTenantsSQL, slices.Collect(maps.Keys(waiting))); err != nil {
		return fmt.Errorf("commands: read the deleted tenants: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range q.keys {
		if !slices.Contains(deleted, k.tenant) {
			continue
		}
		for _, e := range k.entries {
			e.recheck = true
		}
		if k.line != &q.ready && q.unlist(k) {
			q.enqueue(k)
		}
	}
	l.schedule()
	return nil
}

// requeue copies the unfinished commands of a suspended tenant to the end of the outbox, and forgets the originals.
// Otherwise a long suspension would hold the checkpoint, until the outbox's retention declares the dispatcher lost.
func (l *leader) requeue(s *fair.Share) error {
	q, forgotten := &l.queues, false
	l.mu.Lock()
	seen := s.Seen
	s.Since = time.Now().Add(-maxHold) // after a failure, it is another tenant's turn
	l.mu.Unlock()
	err := pgx.BeginTxFunc(l.work, l.db, shortTxOptions(l.cfg.Lease), func(tx pgx.Tx) error {
		if tag, err := tx.Exec(l.work, l.expand(lockSuspendedSQL), s.Tenant); err != nil || tag.RowsAffected() == 0 {
			return err
		} else if _, err := tx.Exec(l.work, l.expand(requeueSQL), s.Tenant, l.term.Applied().Floor().Ordinal()); err != nil {
			return err
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if s.Seen != seen || s.Running > 0 || slices.ContainsFunc(slices.Concat(l.offered, l.finished, l.failed), func(e *entry) bool { return e.share == s }) {
			return errPaused
		}
		q.forget(s.Tenant)
		forgotten = true
		return nil
	})
	if errors.Is(err, errPaused) {
		return nil
	} else if err != nil && forgotten { // the checkpoint must not pass the originals
		return fmt.Errorf("%w: requeue the commands of tenant %q: %w", lease.ErrLost, s.Tenant, err)
	}
	return err
}

// forget removes all commands of a tenant. None of them may be in progress.
func (q *keyQueues) forget(tenant string) {
	for name, k := range q.keys {
		if k.tenant == tenant {
			q.unlist(k)
			for _, e := range k.entries {
				q.release(e)
				delete(q.sagaKeys, e.command.ID)
			}
			delete(q.keys, name)
		}
	}
	maps.DeleteFunc(q.backlogs, func(id backlogID, _ *backlog) bool { return id.tenant == tenant })
	delete(q.shares.All, tenant)
}

// refillTenant reads a page of the commands that exceeded their tenant's quota.
func (l *leader) refillTenant() error {
	l.mu.Lock()
	s, page := l.queues.shares.Due(l.queues.usage())
	if s == nil {
		l.mu.Unlock()
		return nil
	}
	read := maps.Clone(s.Unread)
	l.mu.Unlock()
	all, from, through := fair.Range{From: math.MaxInt64}, make([]int64, l.term.Partitions), make([]int64, l.term.Partitions)
	for partition, r := range read {
		from[partition], through[partition], all = r.From, r.Through, fair.Range{From: min(all.From, r.From), Through: max(all.Through, r.Through)}
	}
	return l.reread(s.Tenant, all, func(entries []*entry, last int64) {
		s.Advance(read, last)
		for _, e := range entries {
			l.queues.place(e)
		}
		l.queues.shares.Release(s)
	}, byTenantSQL, from, through, all.From, all.Through, page.Count, page.Bytes, s.Tenant)
}

// unfinishedCondition is true if the outbox row e is a command that has yet to run.
const unfinishedCondition = `e.topic = 'commands' AND e.data IS NOT NULL
   AND (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = e.id) IS NULL
   AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = e.id), 'sent') = 'sent'`

var (
	pausedTenantsSQL = tenantsql.InStateSQL(tenancy.Suspended, tenancy.Leaving, tenancy.Arriving)

	deletedTenantsSQL = `SELECT name FROM (` + tenantsql.InStateSQL(tenancy.Deleting, tenancy.Deleted) + `) t WHERE name = ANY ($1::text[])`

	// lockSuspendedSQL delays a resumption, so that no new command overtakes the copies.
	lockSuspendedSQL = `SELECT FROM (` + tenantsql.InStateSQL(tenancy.Suspended) + `) t WHERE name = $1 FOR SHARE`

	requeueSQL = `
INSERT INTO {schema}.outbox (first_position, last_position, partition, topic, key, id, type, schema_version, content_type, flags,
                             tenant, correlation_id, causation_id, actor, headers, data)
SELECT m.position, m.position, partition, topic, key, id, type, schema_version, content_type, flags, tenant, correlation_id, causation_id, actor, headers, data
  FROM (SELECT nextval('{schema}.log_position') AS position, e.* FROM (
        SELECT * FROM (SELECT DISTINCT ON (e.id) e.* FROM {schema}.outbox e WHERE e.tenant = $1 AND e.first_position > $2 AND ` + unfinishedCondition + `
                        ORDER BY e.id, e.first_position) e ORDER BY e.first_position) e OFFSET 0) m`
)
