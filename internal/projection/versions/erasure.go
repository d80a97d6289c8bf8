package versions

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// An erasure removes the personal data of one person, the subject. It marks each build that may hold such data with a
// row in projection_erasures. The build is then cleaned, either by its OnForget callback or by a rebuild, and the mark
// is removed. A rebuild suffices because the log returns only erased values from then on.

// The methods by which a projection removes the personal data of a subject.
const (
	EraseByRebuild  = "rebuild"
	EraseByCallback = "callback"
	// EraseExceptEffects is for a window with an OnFire callback. The window is rebuilt, but data that the callback
	// wrote elsewhere is not erased.
	EraseExceptEffects = "rebuild except effects"
	// EraseNothing is for an event table, which leaves out personal fields.
	EraseNothing = "nothing"
)

// DeclareErasure stores the method by which a version removes personal data, such as [EraseByRebuild]. An empty method
// changes nothing.
func DeclareErasure(ctx context.Context, db pgsql.DB, ref registry.Ref, method string) error {
	if method == "" {
		return nil
	}
	err := exec(ctx, db, ref, "UPDATE {schema}.projection_versions SET on_erasure = $3 WHERE consumer = $1 AND version = $2 AND on_erasure <> $3", method)
	if pgsql.Is(err, pgsql.UndefinedColumn) {
		return fmt.Errorf("projection %s has OnForget or personal fields, which need a newer schema: run `daybook migrate`: %w", ref, err)
	}
	return err
}

// AggregateSource is a placeholder in the list of projections that a handler reads. It means that the handler reads
// aggregates or events that have personal fields.
const AggregateSource = "(aggregates)"

// RecordSources records projections that the handlers of a version read, and whether the handlers write outside their
// own tables. It reports whether the stored record changed.
func RecordSources(ctx context.Context, db pgsql.DB, ref registry.Ref, sources []string, writesOutside bool) (recorded bool, err error) {
	tag, err := pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(`
UPDATE {schema}.projection_versions SET sources = ARRAY(SELECT DISTINCT unnest(sources || $3::text[]) ORDER BY 1), writes_outside = writes_outside OR $4
 WHERE consumer = $1 AND version = $2 AND (NOT sources @> $3::text[] OR writes_outside < $4)`, ref.Store),
		ref.Name, ref.Version, pgsql.NotNull(sources), writesOutside)
	return tag.RowsAffected() > 0, err
}

// MarkErasure marks the builds that have an OnForget callback or read an event type in which a subject occurs. The
// messages of a topic may have been deleted, so a build that reads a topic is marked if it has any personal field and
// the subject had a key.
//
// A build with [EraseNothing] is marked only for the subjects in unencrypted, whose values were stored before their
// fields were tagged, and only if it has a successor. It may then be older than the tags.
func MarkErasure(ctx context.Context, tx pgx.Tx, store string, typesBySubject map[string][]string, unencrypted []string) error {
	types, err := json.Marshal(typesBySubject)
	if err != nil {
		return err
	}
	return insertMarks(ctx, tx, store, `
SELECT v.consumer, v.version, s.key FROM jsonb_each($1::text::jsonb) s JOIN {schema}.subject_keys k ON k.subject = s.key, `+buildsWithDefinitionSQL+`
 WHERE v.prepared AND CASE WHEN d.on_erasure = '`+EraseNothing+`'
       THEN s.key = ANY ($2::text[]) AND EXISTS (SELECT FROM {schema}.projection_versions n WHERE n.consumer = d.consumer AND n.version > d.version)
       ELSE s.value ?| v.types OR v.types IS NULL AND s.value ->> 0 IS NOT NULL OR d.on_erasure = 'callback'
         OR d.on_erasure <> '' AND c.source <> '' AND k.had_key END`, string(types), pgsql.NotNull(unencrypted))
}

// MarkReaders marks the builds of the named projections, if their handlers read other projections. It skips a build
// that writes outside its own tables, because its rebuild could never finish; [MarkUnchecked] covers that build later.
// Such a build is still marked if it has OnForget, or if the erasure already affects it directly.
func MarkReaders(ctx context.Context, tx pgx.Tx, store string, subjects, names []string) error {
	return insertMarks(ctx, tx, store, `
SELECT v.consumer, v.version, e.subject FROM {schema}.erasures e, `+buildsWithDefinitionSQL+`
 WHERE e.subject = ANY ($1::text[]) AND v.prepared AND d.sources <> '{}' AND v.consumer = ANY ($2::text[])
   AND CASE WHEN `+control.IsDeletionSQL+` THEN `+rebuildableSQL+`
       ELSE NOT d.writes_outside OR d.on_erasure = 'callback' OR v.consumer = ANY (e.projections) END`, subjects, names)
}

// Unmark removes the marks that [MarkUnchecked] left for subjects. It is called when they are erased again.
func Unmark(ctx context.Context, tx pgx.Tx, store string, subjects []string) error {
	_, err := tx.Exec(ctx, pgsql.Expand("DELETE FROM {schema}.projection_erasures WHERE subject = ANY ($1)", store), subjects)
	return err
}

// MarkUnchecked marks the consumers that completed erasures could not clean, and that may therefore still hold data of
// the subjects. No erasure waits for these marks. If a marked projection is later deployed with OnForget, the callback
// is called for its marks.
func MarkUnchecked(ctx context.Context, tx pgx.Tx, store string, subjects []string) error {
	return insertMarks(ctx, tx, store, `
SELECT u.consumer, u.version, e.subject FROM {schema}.erasures e JOIN {schema}.subject_keys k USING (subject), LATERAL (
    -- Inboxes, sagas that copy values to untagged fields, and a relay of messages without tags.
    SELECT c.consumer, c.version FROM {schema}.consumers c
     WHERE c.kind = 'inbox' OR `+shapecheck.HasCopiesSQL("c.consumer")+`
        OR c.kind = 'relay' AND `+hasUntaggedMessagesSQL+`
     UNION ALL
    -- Handlers that were not cleaned or write outside their tables, and the callbacks of a window that was rebuilt.
    SELECT v.consumer, v.version FROM `+buildsWithDefinitionSQL+`
     WHERE v.prepared AND c.fingerprint = '`+Handlers+`' AND d.on_erasure <> '`+EraseNothing+`' AND CASE
           WHEN v.fields <> '{}' THEN d.on_erasure = '`+EraseExceptEffects+`' AND v.consumer = ANY (e.projections)
           ELSE d.on_erasure <> 'callback' AND (d.writes_outside OR v.consumer <> ALL (e.projections || e.readers) OR v.consumer IN (
             -- It has read from a reader that was left out.
             WITH RECURSIVE unclean AS (
                 SELECT r.consumer FROM {schema}.projection_versions r
                  WHERE r.writes_outside AND r.on_erasure <> 'callback' AND r.consumer = ANY (e.readers) AND r.consumer <> ALL (e.projections)
               UNION SELECT r.consumer FROM {schema}.projection_versions r JOIN unclean n ON n.consumer = ANY (r.sources))
             TABLE unclean)) END) u
 WHERE e.subject = ANY ($1::text[]) AND k.had_key
 UNION ALL`+uncheckedByDeletionSQL+`
 UNION ALL`+untracedSQL, subjects)
}

// hasUntaggedMessagesSQL is true if the outbox has a message without personal fields that can concern the subjects $1.
// With tenants it counts, because the planner would scan the whole outbox for an early match.
var hasUntaggedMessagesSQL = `CASE WHEN ` + tenantsql.HasTenantsSQL + `
  THEN (SELECT count(*) > 0 FROM ` + untaggedMessagesSQL + `
           AND o.tenant = ANY (ARRAY(SELECT ` + tenantsql.OwnerSQL("s") + ` FROM unnest($1::text[]) s UNION SELECT '')))
  ELSE EXISTS (SELECT FROM ` + untaggedMessagesSQL + `) END`

const untaggedMessagesSQL = `{schema}.outbox o WHERE o.data IS NOT NULL AND o.topic <> 'commands' AND o.type <> 'daybook.command.reply'
  AND substr(o.data, 1, 7) <> decode('c1', 'hex') || 'DBPRIV'::bytea`

// A move or an adoption turns the marks of sagas, inboxes and the relay into entries of erasures.outside, such as
// "inbox mail", because the target may not have these consumers. The marks of projections stay behind: the target
// computes its rows from events without the erased data.
var (
	// CarriedSQL selects the entries id that erasure e has brought from other stores, and those of retired mirrors.
	CarriedSQL = `SELECT id FROM unnest(e.outside) id WHERE split_part(id, ' ', 1) = '` + MirrorKind + `' OR ` + registry.KindSQL("split_part(id, ' ', 1)", isNoProjection)

	// ToCarrySQL is the column outside that erasure e gets in the next store.
	ToCarrySQL = `ARRAY(` + CarriedSQL + `
 UNION SELECT c.kind || ' ' || c.consumer FROM {schema}.consumers c JOIN {schema}.projection_erasures m USING (consumer, version)
        WHERE m.subject = e.subject AND ` + registry.KindSQL("c.kind", isNoProjection) + `)`
)

func isNoProjection(k registry.Kind) bool { return !k.IsProjection() }

// buildsWithDefinitionSQL is a FROM clause with three aliases: v is a build, c is its row in consumers, and d is the version that
// defines it. d differs from v only if v is a shadow.
var buildsWithDefinitionSQL = `{schema}.projection_versions v JOIN {schema}.consumers c USING (consumer, version)
  JOIN {schema}.projection_versions d ON d.consumer = v.consumer AND d.version = ` + registry.NumberSQL("v.version")

// insertMarks inserts the marks that query selects. It locks all projections, so that no build starts or ends
// meanwhile. The locks are taken in a savepoint, so that a lock timeout during a switch can be retried without rolling
// back tx.
func insertMarks(ctx context.Context, tx pgx.Tx, store, query string, args ...any) error {
	return pgsql.RetryContention(ctx, func() error {
		return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
			if err := Adopt(ctx, tx, store); err != nil {
				return err
			}
			all, err := List(ctx, tx, store)
			if err != nil {
				return err
			}
			for _, b := range slices.CompactFunc(all, func(a, b Build) bool { return a.Name == b.Name }) {
				if _, err := Lock(ctx, tx, store, b.Name); err != nil {
					return err
				}
			}
			_, err = tx.Exec(ctx, pgsql.Expand("INSERT INTO {schema}.projection_erasures (consumer, version, subject)"+query+" ON CONFLICT DO NOTHING", store), args...)
			return err
		})
	})
}
