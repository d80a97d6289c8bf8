package timers

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// HeldOffset is added to the due time of a timer that [Hold] has hidden. The sum is stored, like that of [PausedOffset].
const HeldOffset = 280 * 365 * 24 * time.Hour

// Hold queues a statement that hides a timer until [EndHolds] or [Revive], without counting an attempt. The caller has
// locked it with [LockOwned]. obstacle identifies what the timer waits for, and is stored as its error.
func Hold(b *pgx.Batch, schema string, t Timer, obstacle string) {
	b.Queue(pgsql.Expand(holdSQL, schema), t.Queue, t.Name, HeldOffset, obstacle)
}

const holdSQL = `
UPDATE {schema}.timers SET visible_at = due_at + $3::interval, token = token + 1, owner = '', error = $4 WHERE queue = $1 AND name = $2`

// IsHeldSQL is true if the row t of the timers is held.
func IsHeldSQL(t string) string {
	return fmt.Sprintf(`%[1]s.visible_at = %[1]s.due_at + interval '%[2]d hours'`, t, HeldOffset/time.Hour)
}

// HeldSQL selects the held timers of a queue, given the current time. The range lets it use the index of visible_at.
func HeldSQL(queue, now string) string {
	return fmt.Sprintf(`SELECT name, id, due_at, visible_at, error AS obstacle FROM {schema}.timers
 WHERE queue || '' = %s AND visible_at > %s + interval '%d hours' AND %s`, queue, now, PausedOffset/time.Hour, IsHeldSQL("timers"))
}

// EndHolds queues a statement that makes held timers due again. It skips those that are locked.
func EndHolds(b *pgx.Batch, schema, queue string, names []string) {
	b.Queue(pgsql.Expand(endHoldsSQL, schema), queue, names)
}

var endHoldsSQL = `
WITH held AS MATERIALIZED (
  SELECT h.name FROM {schema}.timers h WHERE h.queue = $1 AND h.name = ANY ($2::text[]) AND ` + IsHeldSQL("h") + ` FOR UPDATE SKIP LOCKED)
UPDATE {schema}.timers SET visible_at = due_at, token = token + 1, error = '' WHERE queue = $1 AND name = ANY (ARRAY(SELECT name FROM held))`
