package versions

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// HeldUpAfter is how long one transaction must have prevented a switch before [Switcher.HeldUp] reports it.
const HeldUpAfter = 10 * time.Second

// heldUpFormat is the stored object of that failure.
const heldUpFormat = "switch of %s by process %d"

// lockHolder is a transaction with a lock on a projection's tables. A prepared transaction has the pid 0.
type lockHolder struct {
	transaction string
	pid         int
}

// HeldUp returns an error that names the transaction which keeps the switch from getting its locks, or nil.
func (s *Switcher) HeldUp() error {
	w := &s.watched
	var oldest lockHolder
	var age time.Duration
	for h, since := range w.holders {
		if d := w.holdersAt.Sub(since); d > age {
			oldest, age = h, d
		}
	}
	if age < HeldUpAfter || time.Since(w.retryAt) > HeldUpAfter { // otherwise a later attempt would have met it again
		return nil
	}
	return report.Mark(fmt.Errorf("the open transaction of process %d holds a lock that the switch needs", oldest.pid),
		report.Locked, fmt.Sprintf(heldUpFormat, w.name, oldest.pid))
}

// HeldUpSwitch returns the projection and the database process of a failure that [Switcher.HeldUp] has reported.
func HeldUpSwitch(f *report.Failure) (name string, pid int, ok bool) {
	_, err := fmt.Sscanf(f.Object, heldUpFormat, &name, &pid)
	return name, pid, err == nil && f.Cause == report.Locked
}

// observeHolders notes the lock holders after a failed attempt. It measures their age itself, because PostgreSQL hides
// that of other roles' transactions.
func (w *watch) observeHolders(ctx context.Context, db pgsql.DB, active, next Build) {
	now, holders := time.Now(), map[lockHolder]time.Time{}
	rows, _ := db.Query(ctx, pgsql.Expand(holdersSQL, active.Store), active.Home, append([]string{active.Name}, active.Tables...),
		[]string{active.Storage(), next.Storage()}, next.IsInline() && next.IsShadow())
	var h lockHolder
	_, err := pgx.ForEachRow(rows, []any{&h.transaction, &h.pid}, func() error {
		if holders[h] = w.holders[h]; holders[h].IsZero() {
			holders[h] = now
		}
		return nil
	})
	if err == nil { // the next attempt reports a failing database
		w.name, w.holders, w.holdersAt = active.Name, holders, now
	}
}

// holdersSQL includes appending transactions if $4 is true.
const holdersSQL = `
SELECT DISTINCT l.virtualtransaction, coalesce(l.pid, 0)
  FROM pg_locks l JOIN pg_class c ON c.oid = l.relation JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE l.granted AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
   AND (n.nspname = $1 AND c.relname = ANY ($2::text[] || $3::text[]) OR n.nspname = ANY ($3::text[])
        OR $4 AND ` + eventlog.AppendingSQL + `)`
