package schedule

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// Locks are taken in one order: schedules, timers of firings, firings, timers that tell when to look. Only deciding and
// defining lock schedules.

// tickQueue is the queue of the timers that tell when to look at a schedule. Any process does, whatever jobs it knows.
const tickQueue = "schedules"

// firingQueue is the queue of the firings of a job, which only processes that know it claim.
func firingQueue(job string) string { return "schedule:" + job }

func tickTimer(job, tenant string, due time.Time) timers.Setting {
	return timers.Setting{Queue: tickQueue, Name: job + "/" + tenant, From: due, Does: fmt.Sprintf("decides about %s", displayName(job, tenant))}
}

// parseTickName is the schedule of a tick: names of jobs have no slash.
func parseTickName(tick string) key {
	job, tenant, _ := strings.Cut(tick, "/")
	return key{job, tenant}
}

const slotLayout = "2006-01-02T15:04:05Z"

func firingTimerName(tenant string, slot time.Time) string {
	return tenant + "@" + slot.UTC().Format(slotLayout)
}

// parseFiringTimerName is the reverse of firingTimerName.
func parseFiringTimerName(name string) (tenant string, slot time.Time, err error) {
	at := strings.LastIndexByte(name, '@')
	if at < 0 {
		return "", time.Time{}, fmt.Errorf("schedule: the timer %q is of no firing", name)
	}
	slot, err = time.Parse(slotLayout, name[at+1:])
	return name[:at], slot, err
}

func displayName(job, tenant string) string {
	if tenant == "" {
		return job
	}
	return job + " of " + tenant
}

// key names a schedule.
type key struct{ job, tenant string }

func (k key) compare(other key) int {
	return cmp.Or(strings.Compare(k.job, other.job), strings.Compare(k.tenant, other.tenant))
}

func (k key) parts() (job, tenant string) { return k.job, k.tenant }

func columns[K interface{ parts() (job, tenant string) }](keys []K) (jobs, tenants []string) {
	jobs, tenants = make([]string, len(keys)), make([]string, len(keys))
	for i, k := range keys {
		jobs[i], tenants[i] = k.parts()
	}
	return jobs, tenants
}

// beginShortTxSQL is what a short transaction begins with: what it locks, others need, so the server ends it when this process
// stands still, and plans that were made for empty tables are not kept, nor compiled because they look dear.
const beginShortTxSQL = `BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL idle_in_transaction_session_timeout = 10000; SET LOCAL enable_seqscan = off; SET LOCAL jit = off`

// shortLockTx begins a transaction that is repeated after a lock timeout. Waiting longer would block a shared connection.
var shortLockTx = pgx.TxOptions{BeginQuery: beginShortTxSQL + `; SET LOCAL lock_timeout = 500`}

func (r *Runner) inTx(ctx context.Context, f func(tx pgx.Tx) error) error {
	return pgx.BeginTxFunc(ctx, r.workPool.Load(), pgx.TxOptions{BeginQuery: beginShortTxSQL}, f)
}

func (r *Runner) sql(text string) string { return pgsql.Expand(text, r.cfg.Schema) }

// send sends a batch, and closes it.
func send(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	if b.Len() == 0 {
		return nil
	}
	return tx.SendBatch(ctx, b).Close()
}
