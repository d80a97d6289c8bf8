package tagsql

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Event holds the tags that were computed for a stored event.
type Event struct {
	Position int64
	Tenant   string
	Stream   string
	Types    []string // the stored type, then the types that it replaces
	Tags     []tagging.Tag
}

// computedSQL selects the rows of event_tags for the arguments of [computed], except those of forgotten subjects.
var computedSQL = `
  SELECT r.position, ` + rowColumns + ` FROM unnest(` + rowArrays + `, $8::bigint[]) AS r(` + rowNames + `, position)
   WHERE NOT ` + keyring.ForgottenSQL("r.subject")

// computed returns the arguments $1 to $8 for the tags of one name, or of all. $9 holds the positions of all events.
func computed(ctx context.Context, db pgsql.DB, schema, name string, events []Event) (args []any, claims bool, err error) {
	var t Tags
	err = db.QueryRow(ctx, pgsql.Expand(`SELECT s.secret FROM {schema}.store s WHERE s.singleton`, schema)).Scan(&t.secret)
	args, claims = t.computedArgs(name, events)
	return args, claims, err
}

// computedArgs is [computed] with the secret of t.
func (t *Tags) computedArgs(name string, events []Event) (args []any, claims bool) {
	var rows Rows
	var positions, all []int64
	for _, e := range events {
		all = append(all, e.Position)
		for _, tag := range e.Tags {
			if name == "" || tag.Name == name {
				rows.Add(e.Tenant, e.Stream, e.Types, tag, t.Of(e.Tenant).Hash(tag.Key))
				positions, claims = append(positions, e.Position), claims || tag.Kind == tagging.Claim
			}
		}
	}
	return append(rows.Args(), positions, all), claims
}

var insertComputedSQL = `INSERT INTO {schema}.event_tags (position, ` + rowNames + `)` + computedSQL

// contestSQL marks the claims on those of the keys $1 that several streams hold, and returns their names.
const contestSQL = `
UPDATE {schema}.event_tags SET contested = true
 WHERE kind = 'claim' AND NOT contested AND key = ANY (ARRAY(SELECT t.key FROM unnest($1::bytea[]) t(key) WHERE ` + severalHolders + `))
RETURNING name`

// Replace replaces the rows that stored events have for a name, and marks the claims that several streams then hold. If
// there are claims, it blocks appends with tags until tx ends.
func Replace(ctx context.Context, tx pgx.Tx, schema, name string, events []Event) error {
	if len(events) == 0 {
		return nil
	}
	args, claims, err := computed(ctx, tx, schema, name, events)
	if err != nil {
		return err
	}
	b := &pgx.Batch{}
	b.Queue(pgsql.Expand(`DELETE FROM {schema}.event_tags WHERE position = ANY ($1) AND name = $2`, schema), args[8], name)
	b.Queue(pgsql.Expand(insertComputedSQL, schema), args[:8]...)
	if claims {
		// A concurrent claim then either sees the new rows, or has committed before the search for duplicates.
		b.Queue(`SELECT pg_advisory_xact_lock($1)`, StoreLock(schema))
		b.Queue(pgsql.Expand(contestSQL, schema), args[0])
	}
	return tx.SendBatch(ctx, b).Close()
}

// severalHolders is true if more than one stream holds t.key.
const severalHolders = `(SELECT count(DISTINCT h.stream_id) > 1 FROM {schema}.key_holders(t.key) h)`

// MaxDuplicates is the number of values that [Duplicates] returns at most.
const MaxDuplicates = 100

// Duplicate is a value of a unique key that several streams hold.
type Duplicate struct {
	Value   string   `json:"value"`   // empty if it is personal
	Streams []string `json:"streams"` // at most 10
}

// Duplicates returns the values of a unique key that [Replace] has marked, and that several streams still hold.
func Duplicates(ctx context.Context, db pgsql.DB, schema, name string) ([]Duplicate, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT t.value, ARRAY(SELECT DISTINCT h.stream_id FROM {schema}.key_holders(t.key) h ORDER BY 1 LIMIT 10)
  FROM (SELECT key, min(value) AS value FROM {schema}.event_tags WHERE contested AND name = $1 GROUP BY key ORDER BY key OFFSET 0) t
 WHERE `+severalHolders+` LIMIT $2`, schema), name, MaxDuplicates)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Duplicate])
}

// ClearResolved removes the marks of values that are no longer duplicates, so that [Duplicates] stays cheap. It does
// nothing during a batch of the backfill, which may rely on a mark.
func ClearResolved(ctx context.Context, tx pgx.Tx, schema string) error {
	var locked bool
	if err := tx.QueryRow(ctx, pgsql.Expand(`SELECT pg_try_advisory_xact_lock({schema}.tagging_lock())`, schema)).Scan(&locked); !locked {
		return err
	}
	_, err := tx.Exec(ctx, pgsql.Expand(`UPDATE {schema}.event_tags t SET contested = false WHERE t.contested AND NOT `+severalHolders, schema))
	return err
}

// DeleteName deletes the rows of a name. If eventType is not empty, it deletes only those of that stored type.
func DeleteName(ctx context.Context, tx pgx.Tx, schema, name, eventType string) error {
	_, err := tx.Exec(ctx, pgsql.Expand(`DELETE FROM {schema}.event_tags WHERE name = $1 AND $2 IN ('', types[1])`, schema), name, eventType)
	return err
}

// SampleSQL is an array of the positions of up to 20 events for each name and type. It picks them from 50 runs of rows
// that are spread over the log.
const SampleSQL = `ARRAY(
  SELECT x.position FROM (
    SELECT t.position, row_number() OVER (PARTITION BY t.name, t.type ORDER BY hashint8(t.position)) AS nth FROM (
      SELECT DISTINCT r.* FROM (SELECT min(position) AS lo, max(position) AS hi FROM {schema}.event_tags) b, generate_series(1, 50) i,
             LATERAL (SELECT position, name, types[1] AS type FROM {schema}.event_tags
                       WHERE position <= b.lo + (b.hi - b.lo) * i / 50 ORDER BY position DESC LIMIT 100) r) t) x
   WHERE x.nth <= 20)`

// Difference is a name whose stored rows for an event are not the computed ones.
type Difference struct {
	Name, Type string
	Position   int64
	Stored     bool // the event has rows of the name
}

// Compare compares events with their stored rows. It ignores the rows of forgotten subjects.
func Compare(ctx context.Context, db pgsql.DB, schema string, events []Event) ([]Difference, error) {
	args, _, err := computed(ctx, db, schema, "", events)
	if err != nil {
		return nil, err
	}
	rows, _ := db.Query(ctx, pgsql.Expand(`
WITH computed (position, `+rowNames+`) AS (`+computedSQL+`)
SELECT name, min(type), position, EXISTS (SELECT FROM {schema}.event_tags t WHERE t.position = x.position AND t.name = x.name)
  FROM (SELECT position, key, kind, name, subject, types[1] AS type FROM computed
        UNION ALL SELECT position, key, kind, name, subject, types[1] FROM {schema}.event_tags t WHERE position = ANY ($9)
           AND NOT `+keyring.ForgottenSQL("t.subject")+`) x
 GROUP BY position, key, kind, name, subject HAVING count(*) = 1 ORDER BY position, name`, schema), args...)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Difference])
}
