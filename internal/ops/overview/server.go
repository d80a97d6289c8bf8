package overview

import (
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// freshReport is the greatest age of the report of a process that can write.
const freshReport = 13 * time.Second

// weighSettings judges the causes that are only inferred from the server's settings. They do not count while work
// succeeds, because the application's role or its host can override a setting.
func (r *Reading) weighSettings() {
	if slices.ContainsFunc(r.Processes, r.commits) {
		r.readOnly = false
	} else if r.absent != nil {
		r.Standbys = r.absent
	}
}

// commits reports whether the writes of p succeed. Its report alone does not show that, because it waits for no standby.
func (r *Reading) commits(p report.Process) bool {
	if p.State != report.Alive || r.age(p.Seen) > freshReport {
		return false
	}
	troubled := slices.ContainsFunc(p.Results, func(w report.Result) bool { return w.Trouble != nil })
	return len(p.Leases) > 0 || len(p.Results) > 0 && !troubled
}

func (r *Reading) checkStandbys() {
	if s := r.Standbys; s != nil {
		for i, p := range r.Problems {
			if p.Kind == SafeHeadStalled { // this role may be unable to tell whether that transaction is committing
				r.Problems[i].effect = fmt.Sprintf("the transaction of process %d has held up the log for %s", r.Log.Blocker.PID, Span(p.Age))
			}
		}
		r.report(Problem{Age: s.Waited, explains: r.explainedByStandby}, Critical, StandbyMissing, s.Summary(), s.Remedy())
	} else if s := r.absent; s != nil {
		summary := fmt.Sprintf("No commit waits for a standby, but synchronous_standby_names (%s) requires %d, and the server shows %d.",
			s.Names, s.Required, s.Connected)
		r.report(Problem{}, Info, StandbyMissing, summary, "Check the standby, and synchronous_commit of the application's role.")
	}
}

// explainedByStandby covers the open transactions too, because a commit keeps its locks and its position while it waits.
func (r *Reading) explainedByStandby(p Problem) bool {
	mayWait := func(pid int) bool { return pid != 0 && !slices.Contains(r.Standbys.Unaffected, pid) }
	switch {
	case r.absent != nil, p.Kind == Unreadable: // an inferred cause hides nothing
		return false
	case p.Kind == SafeHeadStalled:
		return mayWait(r.Log.Blocker.PID)
	case p.Kind == LongTransaction:
		return mayWait(r.oldest.pid)
	}
	return p.waits || p.isLate()
}

// checkHost reports what the server refuses. A limit of connections that is used up raises nothing by itself. It completes
// the problems that it can cause, because a process without a connection cannot report.
func (r *Reading) checkHost() {
	if r.refused != "" {
		r.report(Problem{}, Info, Unreadable, r.refused, diagnostic.Remedy)
	}
	if r.fullLimit == "" {
		return
	}
	for i, p := range r.Problems {
		if p.Kind == WorkerMissing || p.cause == causes[report.DatabaseUnavailable] {
			r.Problems[i].Summary += " " + r.fullLimit
			r.Problems[i].Remedy = "If processes get no connection, " + pgsql.LimitRemedy + ". Otherwise: " + p.Remedy
		}
	}
}

// fullLimitSQL describes a limit of connections that is used up, or is empty.
const fullLimitSQL = `
coalesce((WITH a AS MATERIALIZED (SELECT datid, usesysid FROM pg_stat_get_activity(NULL) s WHERE datid IS NOT NULL AND usesysid IS NOT NULL)
  SELECT format('%s allows %s connections, and has %s.', name, allowed, used) FROM (
    SELECT format('Role %I', rolname), rolconnlimit, (SELECT count(*) FROM a WHERE usesysid = r.oid) FROM pg_roles r
     WHERE r.oid IN (SELECT usesysid FROM a JOIN pg_database d ON d.oid = datid WHERE datname = current_database())
    UNION ALL
    SELECT 'The database', datconnlimit, (SELECT count(*) FROM a WHERE datid = d.oid) FROM pg_database d WHERE datname = current_database()
    UNION ALL
    SELECT 'The server', ` + pgsql.ServerLimitSQL + `, count(*) FROM a) limits(name, allowed, used)
   WHERE allowed BETWEEN 0 AND used LIMIT 1), '')`
