package report

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Read returns the reports of all processes, in one statement. Live processes come first, each group by start time.
// Up to 100 processes that have ended within a day follow.
func Read(ctx context.Context, db pgsql.DB, schema string) ([]Process, error) {
	var all []Process
	var segments []segment
	rows, _ := db.Query(ctx, pgsql.Expand(readSQL, schema)) // ForEachRow returns the error
	var p Process
	var skew time.Duration
	var unwritten string
	var first []segment
	var elements []element
	_, err := pgx.ForEachRow(rows, []any{
		&p.ID, &p.Host, &p.PID, &p.Build, &p.Version, &p.Roles, &p.Started, &p.Seen, &p.State, &elements, &skew, &unwritten, &first,
	}, func() error {
		p.setElements(elements)
		elements = nil
		p.adjustClock(skew)
		if unwritten != "" {
			p.Workers = append(p.Workers, unwrittenReport(unwritten, p.Seen))
		}
		all, segments = append(all, p), append(segments, first...)
		p, first = Process{}, nil
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("report: read the processes: %w", err)
	}
	joinSegments(all, segments)
	return all, nil
}

// readSQL returns the segments with the first row only.
var readSQL = `
SELECT p.id, p.host, p.pid, p.build, p.version, p.roles, p.started_at, p.seen_at, p.state, p.workers, p.skew, p.unwritten,
       CASE WHEN row_number() OVER () = 1 THEN (
         SELECT jsonb_agg(s ORDER BY s.consumer, s.version, s.segment) FROM (` + registry.LeasesSQL + `) s) END
  FROM (SELECT *, CASE WHEN r.stopped THEN 'stopped' WHEN ` + lostSQL + ` THEN 'lost' ELSE 'alive' END AS state
          FROM {schema}.processes r WHERE r.expires_at > clock_timestamp() - interval '1 day' OFFSET 0) p
 ORDER BY p.state <> 'alive', p.started_at, p.id`

// lostSQL is true if the report r has expired, or if its process has lost its sessions. It is also true if a running
// worker has let its lease expire since, so that a process is never alive while its consumers have no worker.
var lostSQL = `r.expires_at < clock_timestamp() OR ` + registry.SessionEndedSQL("r.id") + `
  OR EXISTS (SELECT FROM (` + registry.LapsedSQL + `) l
              WHERE l.expires_at > r.seen_at AND r.workers @> jsonb_build_array(jsonb_build_object('owner', l.owner, 'state', 'running')))`

type segment struct {
	Lease
	Owner     string    `json:"owner"`
	Restarts  int       `json:"restarts"`
	Committed time.Time `json:"committed"`
}

// adjustClock converts the workers' times from the clock of the process to that of the database.
func (p *Process) adjustClock(skew time.Duration) {
	adjust := func(t *time.Time) {
		if !t.IsZero() {
			*t = t.Add(skew).UTC()
		}
	}
	p.Started, p.Seen = p.Started.UTC(), p.Seen.UTC()
	for i := range p.Workers {
		w := &p.Workers[i]
		adjust(&w.Progress)
		adjust(&w.FailingSince)
		if w.LastError != nil {
			adjust(&w.LastError.At)
		}
	}
	for i := range p.Verdicts {
		v := &p.Verdicts[i]
		adjust(&v.SucceededAt)
		adjust(&v.Since)
		adjust(&v.Latest)
	}
	for _, results := range [][]Result{p.Results, p.Attempts} {
		for i := range results {
			r := &results[i]
			adjust(&r.Progress)
			adjust(&r.ProgressSince)
			if r.Trouble != nil {
				adjust(&r.Trouble.Since)
			}
			if r.LastError != nil {
				adjust(&r.LastError.At)
			}
		}
	}
}

// unwrittenReport describes a process that could renew its row, but not replace the workers in it.
func unwrittenReport(sqlState string, at time.Time) Worker {
	err := writeError(sqlState, "the report of this process is out of date")
	cause, _ := Classify(err, Other)
	return Worker{Kind: Maintenance, Name: "report", State: "waiting", FailingSince: at, LastError: &Failure{Cause: cause, Error: err.Error(), At: at}}
}

// joinSegments fills in the leases and restarts, and joins the failures of each segment across its owners. A success of any owner
// ends the earlier failures of the others. The remaining failures all get the earliest start.
func joinSegments(all []Process, segments []segment) {
	owners, succeeded := map[string]*Process{}, map[Lease]time.Time{}
	workers := map[Lease][]*Worker{}
	for i := range all {
		all[i].Leases = []Lease{}
		for j := range all[i].Workers {
			if w := &all[i].Workers[j]; w.Kind == Consumer {
				l := w.key().Lease
				owners[w.Owner], workers[l] = &all[i], append(workers[l], w)
				if w.Progress.After(succeeded[l]) {
					succeeded[l] = w.Progress
				}
			}
		}
	}
	for _, s := range segments {
		if p := owners[s.Owner]; p != nil && s.Owner != "" {
			p.Leases = append(p.Leases, s.Lease)
		}
		var since time.Time
		for _, w := range workers[s.Lease] {
			if w.Restarts = s.Restarts; w.Failing() && w.Owner != s.Owner {
				failed := w.LastError.At
				if w.retired() || owners[w.Owner].State != Alive {
					failed = w.FailingSince
				}
				if succeeded[s.Lease].After(failed) || s.Committed.After(failed) {
					w.FailingSince = time.Time{}
				}
			}
			if w.Failing() && (since.IsZero() || w.FailingSince.Before(since)) {
				since = w.FailingSince
			}
		}
		for _, w := range workers[s.Lease] {
			if w.Failing() {
				w.FailingSince = since
			}
		}
	}
	for i := range all {
		all[i].Workers = slices.DeleteFunc(all[i].Workers, func(w Worker) bool { return w.State == ended })
		for j := range all[i].Workers {
			if w := &all[i].Workers[j]; w.retired() {
				w.FailingSince = time.Time{}
			}
		}
	}
}
