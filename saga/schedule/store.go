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

// Transactions lock in this order: schedules, firing timers, firings, ticks. Only decideDue and define lock schedules.

// tickQueue is the timer queue of ticks. A tick is a timer that triggers the decision about a schedule's due slots.
// Every process handles ticks, whichever jobs it defines.
const tickQueue = "schedules"

// firingQueue returns the timer queue of a job's firings. Only processes that define the job claim from it.
func firingQueue(job string) string { return "schedule:" + job }

func tickTimer(k key, due time.Time) timers.Setting {
	return timers.Setting{Queue: tickQueue, Name: k.job + "/" + k.tenant, Tenant: k.tenant, From: due, Description: "starts the due slots of " + displayName(k.job, k.tenant)}
}

// firingTimer returns the timer that runs a slot at once.
func firingTimer(k key, slot time.Time) timers.Setting {
	description := fmt.Sprintf("runs %s for %s", displayName(k.job, k.tenant), slot.UTC().Format(slotLayout))
	return timers.Setting{Queue: firingQueue(k.job), Name: firingTimerName(k.tenant, slot), Tenant: k.tenant, Description: description}
}

// parseTickName returns the schedule of a tick. Job names contain no slash.
func parseTickName(tick string) key {
	job, tenant, _ := strings.Cut(tick, "/")
	return key{job, tenant}
}

const slotLayout = "2006-01-02T15:04:05Z"

func firingTimerName(tenant string, slot time.Time) string {
	return tenant + "@" + slot.UTC().Format(slotLayout)
}

// parseFiringTimerName is the inverse of firingTimerName.
func parseFiringTimerName(name string) (tenant string, slot time.Time, err error) {
	at := strings.LastIndexByte(name, '@')
	if at < 0 {
		return "", time.Time{}, fmt.Errorf("schedule: timer name %q does not identify a firing", name)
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

// key identifies a schedule.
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

// beginShortTxSQL begins a short transaction. Other processes need its locks, so the server ends it if this process
// freezes.
const beginShortTxSQL = `BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL idle_in_transaction_session_timeout = 10000; SELECT ` + pgsql.IndexScansSQL

// shortLockTx begins a transaction with a short lock timeout, after which the caller retries. Waiting longer would
// block a shared connection.
var shortLockTx = pgx.TxOptions{BeginQuery: beginShortTxSQL + `; SET LOCAL lock_timeout = 500`}

func (r *Runner) inTx(ctx context.Context, f func(tx pgx.Tx) error) error {
	return pgx.BeginTxFunc(ctx, r.workPool.Load(), pgx.TxOptions{BeginQuery: beginShortTxSQL}, f)
}

func (r *Runner) sql(text string) string { return pgsql.Expand(text, r.cfg.Schema) }

func (r *Runner) setTimers(ctx context.Context, tx pgx.Tx, now *time.Time, settings ...timers.Setting) error {
	if len(settings) == 0 {
		return nil
	}
	b := &pgx.Batch{}
	timers.Set(b, r.cfg.Schema, now, settings)
	return tx.SendBatch(ctx, b).Close()
}
