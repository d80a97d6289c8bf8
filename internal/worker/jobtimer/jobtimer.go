// Package jobtimer names the timers of scheduled jobs, for the runner and for the actions of operators.
//
// A tick is a timer that triggers the decision about a schedule's due slots. Each open firing has a timer too.
package jobtimer

import (
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/worker/timers"
)

const (
	// TickQueue is the queue of ticks. Every process handles ticks, whichever jobs it defines.
	TickQueue = "schedules"
	// OrphanAfter is how long a schedule keeps firing after the last process that defines it has stopped.
	OrphanAfter = 5 * time.Minute
	// ReplaceGrace is how long a replaced firing has to return before its replacement starts.
	ReplaceGrace = 5 * time.Second
	// SlotLayout formats a slot in UTC.
	SlotLayout = "2006-01-02T15:04:05Z"
)

// FiringQueue returns the queue of a job's firings. Only processes that define the job claim from it.
func FiringQueue(job string) string { return "schedule:" + job }

// Tick returns the tick of a schedule.
func Tick(job, tenant string, due time.Time) timers.Setting {
	return timers.Setting{Queue: TickQueue, Name: TickName(job, tenant), Tenant: tenant, From: due, Description: "starts the due slots of " + Title(job, tenant)}
}

// TickName returns the name of a schedule's tick. Job names contain no slash.
func TickName(job, tenant string) string { return job + "/" + tenant }

// ParseTickName is the inverse of [TickName].
func ParseTickName(name string) (job, tenant string) {
	job, tenant, _ = strings.Cut(name, "/")
	return job, tenant
}

// Firing returns the timer that runs a slot at once.
func Firing(job, tenant string, slot time.Time) timers.Setting {
	description := fmt.Sprintf("runs %s for %s", Title(job, tenant), slot.UTC().Format(SlotLayout))
	return timers.Setting{Queue: FiringQueue(job), Name: FiringName(tenant, slot), Tenant: tenant, Description: description}
}

// FiringName returns the name of a firing's timer.
func FiringName(tenant string, slot time.Time) string {
	return tenant + "@" + slot.UTC().Format(SlotLayout)
}

// ParseFiringName is the inverse of [FiringName].
func ParseFiringName(name string) (tenant string, slot time.Time, err error) {
	at := strings.LastIndexByte(name, '@')
	if at < 0 {
		return "", time.Time{}, fmt.Errorf("schedule: timer name %q does not identify a firing", name)
	}
	slot, err = time.Parse(SlotLayout, name[at+1:])
	return name[:at], slot, err
}

// Title names a schedule in messages.
func Title(job, tenant string) string {
	if tenant == "" {
		return job
	}
	return job + " of " + tenant
}

// LastRunSQL selects the last run of a schedule. ended must select its finished runs, with the columns slot, requested_at
// and ended_at. The last run has the latest slot, but an extra run does not hide a scheduled one that has ended after it.
func LastRunSQL(ended string) string {
	return `
SELECT * FROM (
  SELECT *, max(ended_at) FILTER (WHERE NOT extra) OVER () AS scheduled_end FROM (
    SELECT *, coalesce(requested_at <= slot + interval '10 minutes', false) AS extra FROM (` + ended + ` ORDER BY slot DESC LIMIT 5) latest) latest) latest
 WHERE NOT extra OR (ended_at < scheduled_end) IS NOT TRUE ORDER BY slot DESC LIMIT 1`
}
