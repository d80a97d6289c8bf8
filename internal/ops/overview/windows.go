package overview

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// A window has many late events if lateBurst of them lie within lateSpan positions of the log, or lateSpan of them
// within lateLimit. Some late events are normal, and they stay listed, so the warning ends after lateLimit.
const (
	lateBurst = 10
	lateSpan  = 1000
	lateLimit = 24 * time.Hour
)

// lateEvents describes the active version of a window.
type lateEvents struct {
	name       string
	version    int
	count      int       // capped at lateSpan
	lastBurst  time.Time // when the window last had many late events; zero if never
	unreadable bool
}

// lateSQL reads the latest late events. A position may be that of an outbox message, so the event before it gives the time.
var lateSQL = `
WITH late AS (SELECT position, position - lag(position, $1::int - 1) OVER (ORDER BY position) AS span
                FROM (SELECT position FROM %s ORDER BY position DESC LIMIT $2::int) l),
     marks AS (SELECT max(position) FILTER (WHERE span < $2) AS position FROM late
               UNION ALL SELECT min(position) FROM late HAVING count(*) = $2)
SELECT (SELECT count(*) FROM late),
       (SELECT max(` + eventlog.LatestSQL("e.recorded_at", "m.position", "1") + `) FROM marks m)`

// readWindows needs a connection outside the reading's transaction, because the role may lack rights on a window's tables.
func (r *reader) readWindows(ctx context.Context) error {
	for _, p := range r.projections {
		if p.Kind != "window" || p.Role != versions.Active {
			continue
		}
		l, b := lateEvents{name: p.Name, version: p.Version}, versions.Build{Ref: registry.Ref{Name: p.Name, Version: p.Version}}
		sql := pgsql.Expand(fmt.Sprintf(lateSQL, pgsql.Quote(b.Storage(), p.Name+"_late")), r.Schema)
		err := r.pool.QueryRow(ctx, sql, lateBurst, lateSpan).Scan(bulk.Into(&l.count, &l.lastBurst)...)
		if l.unreadable = pgsql.Is(err, pgsql.InsufficientPrivilege); err != nil && !l.unreadable && !pgsql.IsMissing(err) {
			return fmt.Errorf("read the late events of %q: %w", p.Name, err)
		}
		r.windows = append(r.windows, l)
	}
	return nil
}

func (r *Reading) checkWindows() {
	for _, l := range r.windows {
		c := Consumer{Name: l.name, Version: l.version, Kind: registry.Projection}
		switch age := r.age(l.lastBurst); {
		case l.unreadable:
			r.report(c.problem(0), Info, LateEvents, c.title()+" has a table of late events that this role cannot read.",
				fmt.Sprintf("Grant USAGE on the schema %[1]s_v%[2]d, and SELECT on %[1]s_v%[2]d.%[1]s_late.", l.name, l.version))
		case !l.lastBurst.IsZero():
			events := count(l.count, "late event")
			if l.count == lateSpan {
				events = "at least " + events
			}
			r.report(c.problem(age), escalate(age < lateLimit, Info, Warning), LateEvents,
				fmt.Sprintf("%s has left %s out of its windows.", c.title(), events),
				fmt.Sprintf("See the reasons in the SQL view %s_late. Correct the key or time in the fold, and run %s. To count the events that a frozen window has left out, remove Freeze in a new Version. Otherwise the warning ends a day after the last burst.", l.name, c.command("rebuild")))
		}
	}
}
