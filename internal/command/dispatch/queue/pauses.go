package queue

import (
	"regexp"

	"github.com/jackc/pgx/v5"
)

// A saga's call has a command type for each version of the saga, such as "saga.order.v2.charge". These types share one
// pause. Each has its own row, so every reader of command_types sees the pause.

// callPattern captures the saga and the call. Go and PostgreSQL read it alike.
const callPattern = `^saga[.](.+?)[.]v[0-9]+[.](.+)$`

var callType = regexp.MustCompile(callPattern)

// SplitCall returns the saga and the call that a command type names. ok is false for any other type.
func SplitCall(commandType string) (saga, call string, ok bool) {
	match := callType.FindStringSubmatch(commandType)
	if match == nil {
		return "", "", false
	}
	return match[1], match[2], true
}

// SharesPauseSQL is true if two command types are equal, or name the same call in two versions of a saga.
func SharesPauseSQL(x, y string) string {
	parts := func(commandType string) string {
		return `regexp_match(` + commandType + ` COLLATE "C", '` + callPattern + `')`
	}
	return `(` + x + ` = ` + y + ` OR ` + parts(x) + ` = ` + parts(y) + `)`
}

// PausedSinceSQL is when the pause that applies to a command type began, or NULL.
func PausedSinceSQL(commandType string) string {
	return `(SELECT min(p.paused_at) FROM {schema}.command_types p WHERE p.paused_at IS NOT NULL AND ` + SharesPauseSQL("p.type", commandType) + `)`
}

// SetPaused pauses or resumes a type, and those that share its pause. A type that is paused already keeps the time of its
// pause.
func (t Table) SetPaused(b *pgx.Batch, commandType string, paused bool) {
	b.Queue(t.sql(setPausedSQL), commandType, paused)
}

var setPausedSQL = `
INSERT INTO {schema}.command_types AS t (type, paused_at)
SELECT k.type, CASE WHEN $2::boolean THEN clock_timestamp() END
  FROM (SELECT $1::text AS type UNION SELECT type FROM {schema}.command_types UNION SELECT type FROM {schema}.command_lanes) k
 WHERE ` + SharesPauseSQL("k.type", "$1::text") + ` ORDER BY 1
    ON CONFLICT (type) DO UPDATE SET paused_at = CASE WHEN $2::boolean THEN coalesce(t.paused_at, excluded.paused_at) END`

// JoinPauses gives the types of calls a row, so that later pauses reach them. It pauses those whose call is paused in
// another version, and adds them to paused. It writes no row that is up to date.
func (t Table) JoinPauses(b *pgx.Batch, calls []string, paused *[]string) {
	b.Queue(t.sql(joinPausesSQL), calls).Query(func(rows pgx.Rows) (err error) {
		*paused, err = pgx.AppendRows(*paused, rows, pgx.RowTo[string])
		return err
	})
}

var joinPausesSQL = `
WITH joined AS (
  INSERT INTO {schema}.command_types AS t (type, paused_at)
  SELECT c.type, c.since FROM (SELECT u.type COLLATE "C" AS type, ` + PausedSinceSQL("u.type") + ` AS since FROM unnest($1::text[]) u(type)) c
   WHERE NOT EXISTS (SELECT FROM {schema}.command_types own WHERE own.type = c.type AND (own.paused_at IS NOT NULL OR c.since IS NULL))
   ORDER BY 1 ON CONFLICT (type) DO UPDATE SET paused_at = coalesce(t.paused_at, excluded.paused_at)
  RETURNING t.type, t.paused_at)
SELECT j.type FROM joined j WHERE j.paused_at IS NOT NULL`
