package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// idleCallback is a placeholder in the list of projections that a handler reads. It means that the handlers have seen
// personal values, and OnForget has not used its transaction. It lasts as long as the version, whose rows may keep them.
const idleCallback = "(idle OnForget)"

// SourcesSQL is the column sources of a version v, without that placeholder.
const SourcesSQL = `array_remove(v.sources, '` + idleCallback + `')`

// IdleCallbacksSQL joins the versions v that have that placeholder with the completed erasures of subjects that had a key.
const IdleCallbacksSQL = `
  FROM {schema}.projection_versions v, {schema}.erasures e JOIN {schema}.subject_keys k USING (subject)
 WHERE '` + idleCallback + `' = ANY (v.sources) AND e.completed_at IS NOT NULL AND k.had_key`

// NoteIdleCallback records that OnForget has run no statement for a subject. It does nothing unless the subject had a
// key, and the handlers can have seen personal values: in their events if personalEvents is set, or in what they read.
func NoteIdleCallback(ctx context.Context, tx pgx.Tx, b Build, subject string, personalEvents bool) error {
	categories, err := shapecheck.PersonalEvents(ctx, tx, b.Store)
	if err != nil {
		return err
	}
	personal := []string{AggregateSource, UntracedSource}
	for category := range categories {
		personal = append(personal, StreamSource(category))
	}
	ref := b.Ref
	ref.Version = b.Number()
	var seen bool
	err = tx.QueryRow(ctx, pgsql.Expand(`
WITH RECURSIVE reached(source) AS (
    SELECT unnest(sources) FROM {schema}.projection_versions WHERE consumer = $1 AND version = $2
  UNION
    SELECT unnest(v.sources) FROM {schema}.projection_versions v JOIN reached ON v.consumer = source)
SELECT EXISTS (SELECT FROM {schema}.subject_keys WHERE subject = $3 AND had_key)
   AND ($4 OR EXISTS (SELECT FROM reached LEFT JOIN {schema}.projection_versions v ON v.consumer = source
                       WHERE source = ANY ($5::text[]) OR v.on_erasure NOT IN ('', '`+EraseNothing+`')))`, b.Store),
		ref.Name, ref.Version, subject, personalEvents, personal).Scan(&seen)
	if err == nil && seen {
		_, err = RecordSources(ctx, tx, ref, []string{idleCallback}, false)
	}
	return err
}
