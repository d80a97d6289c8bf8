package schedule

import (
	"context"
	"time"
)

// Missed is the policy for slots that could not start on time, because no process was running or an earlier firing had
// not ended.
type Missed string

const (
	// Once runs only the latest overdue slot, however late, unless Job.TooLate is set.
	Once Missed = "once"
	// Skip runs the latest overdue slot only if it is at most Job.TooLate old, by default one minute.
	Skip Missed = "skip"
	// All runs every overdue slot, in order.
	All Missed = "all"
)

// Overlap is the policy for a slot that is due while an earlier firing of the same job and tenant is still open.
type Overlap string

const (
	// Forbid makes the slot wait, and applies [Missed] within a second of the earlier firing's end. Two firings can run
	// at once only if a process freezes for longer than its lease. It is the default.
	Forbid Overlap = "forbid"
	// Allow runs the firings concurrently.
	Allow Overlap = "allow"
	// Replace cancels the earlier firing's context and rejects its saves and its finish. The new firing starts when the
	// earlier one returns, or after five seconds.
	Replace Overlap = "replace"
)

// Job defines a recurring task. Its functions must be safe for concurrent use.
//
// # Daylight saving time
//
// As in most cron implementations, a daily job runs once a day and an hourly job once an hour:
//
//   - A skipped time fires at the first instant after the gap, such as 03:00 for 02:30. All times in the gap and that
//     instant share one firing.
//   - A repeated time fires at its first occurrence.
//   - If the minute or hour starts with a star, the job instead fires whenever the wall clock matches. "*/15 * * * *"
//     thus keeps its pace, but "*/15 2 * * *" does not fire on the short day and fires eight times on the long one.
//     Write "0,15,30,45 2 * * *" to avoid that.
type Job struct {
	// Name permanently identifies the job in all processes, so different jobs must never share one. It has up to 100
	// letters, digits, dashes, dots and underscores.
	Name string
	// Cron has the fields minute, hour, day of the month, month and weekday. An optional sixth field, in front, is the
	// second. If both day fields are restricted, either may match. A field can hold:
	//
	//   - numbers, lists, ranges and steps, such as 1,15 or */15 or 8-18/2
	//   - the names JAN to DEC and SUN to SAT
	//   - L for the last day of the month, or 15W for the weekday nearest the 15th
	//   - 5L or FRIL for the last Friday, or 1#2 for the second Monday
	//   - H as the minute, to spread tenants over the hour. The minute never changes: it is the 64-bit FNV-1a hash of
	//     the job name, a zero byte and the tenant, modulo 60.
	Cron string
	// Zone is an IANA time zone, such as "Europe/Berlin". The package embeds [time/tzdata] for systems without zone
	// data. Default "UTC".
	Zone string
	// Missed is the policy for slots that could not start on time. It is required: use [All] if each slot has work of its
	// own, such as a day's interest, and [Once] if a run makes up for earlier ones.
	Missed Missed
	// TooLate is the maximum delay with which a slot may start. A slot that is later is recorded as missed. Default: no
	// limit, or one minute with [Skip].
	TooLate time.Duration
	// Overlap is the policy for a slot that is due while an earlier firing is open. Default [Forbid].
	Overlap Overlap
	// Tenants, if set, returns the tenants for which the job fires. It is called every Config.Refresh. A tenant stops
	// firing about five minutes after it was last returned in any process. Its schedule and history remain.
	//
	// In a store with tenants, the job fires only for those that are active there, and the context of Run has the tenant.
	// Without Tenants or EveryTenant, it fires once per store, and the context has no tenant.
	Tenants func(ctx context.Context) ([]string, error)
	// EveryTenant makes the job fire for each tenant of a store with tenants. A new tenant is found within Config.Refresh.
	EveryTenant bool
	// Attempts is the number of attempts after which a firing has failed. An attempt whose process crashed counts, but
	// one that failed because the store's database was unavailable does not. Default 5, not counting up to 100 pauses of
	// bus.RetryAfter.
	Attempts int
	// RetryBase and RetryCap bound the random delay between attempts. The bound starts at RetryBase and doubles up to
	// RetryCap. Default 1 s and 60 s.
	RetryBase, RetryCap time.Duration
	// Timeout limits the context of an attempt. An attempt that ignores cancellation is reported as stuck. It keeps its
	// firing open, so Overlap applies to later slots. Default 1 h.
	Timeout time.Duration
	// Workers limits how many firings of the job one process runs at once. Hung firings delay other tenants only when
	// they occupy all workers. By default there are 8, and up to 256 while firings wait, and get no slower and fail no more.
	Workers int
	// Run does the job's work. A failed or crashed attempt is repeated. A command or append that Run repeats with ctx
	// takes effect once; use [Firing.Finish] or [Firing.SaveTx] for other writes that must. Run must return when ctx
	// ends, which happens after Timeout, when the firing is taken over or replaced, and at shutdown. A panic counts as
	// an error.
	Run func(ctx context.Context, f Firing) error
}
