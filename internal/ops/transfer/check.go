package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// planSQL compares the staged lines with the store. The view planned gives each event its number in its stream, the
// stream's partition key, and the version at which the stored stream ends. resent marks the stored events of a stream
// that the file closes or gives a period, if the store has not. They are imported again for that purpose.
//
// The events of a stream that the file deletes are skipped. An export has them if it ran during the deletion.
const planSQL = `
DELETE FROM lines WHERE kind = 'event' AND stream_id IN (SELECT stream_id FROM lines WHERE kind = 'deletion');
ANALYZE lines (position, kind, subject, stream_id, version, id);
CREATE TEMP TABLE numbered AS
SELECT l.position AS line, coalesce(first_value(l.version) OVER w, 1) + row_number() OVER w - 1 AS number, row_number() OVER w = 1 AS is_first,
       coalesce(s.version, 0) AS stored, coalesce(s.closed, false) AS closed, lead(true, 1, false) OVER w AS is_followed,
       lead(l.recorded_at) OVER w IS NOT NULL AS precedes_time,
       coalesce(bool_or(l.closes AND NOT s.closed OR l.starts_period AND coalesce(l.version > s.truncated_before, true))
                  OVER (PARTITION BY l.stream_id) AND s.version > 0, false) AS resent,
       coalesce(nullif(CASE WHEN s.version > 0 THEN s.partition_key ELSE first_value(l.partition_key) OVER w END, ''), l.stream_id) AS key
  FROM lines l LEFT JOIN {schema}.streams s USING (stream_id) WHERE l.kind = 'event' WINDOW w AS (PARTITION BY l.stream_id ORDER BY l.position);
CREATE UNIQUE INDEX ON numbered (line);
CREATE INDEX ON lines (subject) WHERE subject IS NOT NULL;
ANALYZE numbered;
CREATE TEMP VIEW planned AS SELECT * FROM lines JOIN numbered ON line = position`

// neededSQL lists the subjects whose keys the new events need, each with its first line.
var neededSQL = `
CREATE TEMP TABLE needed AS
SELECT s AS subject, min(line) AS line FROM planned, unnest(encrypted) s
 WHERE number > stored AND NOT EXISTS (SELECT FROM lines WHERE kind = 'erasure' AND subject = s)
   AND NOT ` + keyring.ForgottenSQL("s") + ` GROUP BY 1;
CREATE UNIQUE INDEX ON needed (subject);
ANALYZE needed`

// A lineCheck finds lines that conflict with other lines or with the store. Its query returns the line number and
// three arguments for the message.
type lineCheck struct{ message, query string }

// changeChecks find the lines of streams that have changed in the store.
var changeChecks = []lineCheck{{
	"stream %[1]q was deleted in this store: remove its events from the file",
	`SELECT line, stream_id, '', '' FROM planned WHERE is_first AND stored > 0 AND {schema}.is_deleted(stream_id)`,
}, {
	"stream %q exists with different events: version %s is stored with another %s: import into another store, or rename the stream in the file",
	`SELECT line, p.stream_id, number::text, field FROM planned p LEFT JOIN {schema}.events e ON e.stream_id = p.stream_id AND e.version = number,
	   LATERAL (SELECT CASE WHEN e.id IS NULL OR e.id <> p.id THEN 'id' WHEN e.type <> p.type THEN 'type' WHEN e.data <> p.data THEN 'payload'
	     WHEN e.recorded_at <> p.recorded_at THEN 'recorded_at' WHEN e.content_type <> p.content_type THEN 'content_type'
	     WHEN e.schema_version <> p.schema_version THEN 'schema_version'
	     WHEN (e.tenant, e.correlation_id, e.causation_id, e.actor, e.headers, e.flags | (1 << 25)) <> (p.tenant, p.correlation_id, p.causation_id, p.actor, p.headers, p.flags | (1 << 25))
	       THEN 'set of metadata' END AS field) differs
	  WHERE number <= stored AND field IS NOT NULL`,
}, {
	"stream %[1]q is closed in this store, at version %[2]s: remove its later events from the file, or import into another store",
	`SELECT line, stream_id, stored::text, '' FROM planned WHERE closed AND number > stored`,
}, {
	"closes is set at version %[1]s of stream %[2]q, which has later events in the file or the store: remove the field, or import into another store",
	`SELECT line, number::text, stream_id, '' FROM planned WHERE closes AND number < stored`,
}}

// foreignChecks apply to every file but a whole export. A store may hold such events, and it must be possible to copy it.
var foreignChecks = []lineCheck{{
	"id %[1]q is already used in line %[2]s: give each event its own ID, or leave id out",
	`SELECT position, id::text, earliest::text, '' FROM (SELECT position, id, min(position) OVER (PARTITION BY id) AS earliest FROM lines WHERE id IS NOT NULL) l
	  WHERE position > earliest`,
}, {
	"type %[1]q in stream %[2]q has personal values, which only the application can encrypt, so they could never be erased: import the events with App.Import",
	`SELECT line, type, stream_id, '' FROM planned WHERE number > stored AND cleartext IS NOT NULL`,
}, {
	"recorded_at is %[1]s ahead of the database's clock: correct its time zone, or the source's clock",
	`SELECT line, date_trunc('second', recorded_at - now())::text, '', '' FROM planned
	  WHERE number > stored AND recorded_at > now() + interval '` + eventlog.MaxLead.String() + `'`,
}, {
	"recorded_at is missing, but the next event of stream %[1]q has one: give this line a time too",
	`SELECT line, stream_id, '', '' FROM planned WHERE number > stored AND recorded_at IS NULL AND precedes_time`,
}}

func (im *importer) lineChecks() []lineCheck {
	var changed []lineCheck
	for _, c := range changeChecks {
		if !im.LeaveOutChanged {
			changed = append(changed, lineCheck{c.message + "; " + leaveOutRemedy, c.query})
		}
	}
	checks := []lineCheck{{
		"the file deletes stream %[1]q, which this store has: if it is the same stream, run `daybook stream delete` first; otherwise import into a new store",
		`SELECT position, stream_id, '', '' FROM lines JOIN {schema}.streams s USING (stream_id)
		  WHERE kind = 'deletion' AND s.version > 0 AND NOT {schema}.is_deleted(stream_id)`,
	}, {
		"version %s is out of sequence: stream %q needs version %s next: list each stream's events in order, numbered from 1 without gaps",
		`SELECT line, version::text, stream_id, CASE WHEN is_first THEN stored + 1 ELSE number END::text
		   FROM planned WHERE version <> number OR is_first AND number > stored + 1`,
	}, {
		"closes is set at version %[1]s of stream %[2]q, which has later events in the file or the store: remove the field, or import into another store",
		`SELECT line, number::text, stream_id, '' FROM planned WHERE closes AND is_followed`,
	}, {
		"partition_key %q differs from that of stream %q, which is %q: give all events of a stream the same key",
		`SELECT line, partition_key, stream_id, key FROM planned WHERE partition_key NOT IN ('', key)`,
	}, {
		"type %q in stream %q has unencrypted personal values of subject %q, who was forgotten in this store: remove those values from the file",
		`SELECT line, type, stream_id, s FROM planned, unnest(cleartext) s JOIN {schema}.subject_keys k ON k.subject = s AND k.wrapped IS NULL
		  WHERE number > stored AND NOT EXISTS (SELECT FROM lines WHERE kind = 'erasure' AND subject = s)`,
	}, {
		"subject %[1]q has no key in the file: keep the subject_key and erasure lines of the export; if the source has lost the key, forget the subject there",
		`SELECT line, subject, '', '' FROM needed n WHERE NOT EXISTS (SELECT FROM lines WHERE kind = 'key' AND subject = n.subject)`,
	}, {
		"subject %[1]q has another key in this store, as after a rotation: import into a new store",
		`SELECT line, subject, '', '' FROM needed JOIN lines l USING (subject) JOIN {schema}.subject_keys k USING (subject) WHERE l.kind = 'key' AND l.data <> k.wrapped`,
	}}
	checks = slices.Insert(checks, 2, changed...) // a wrong version explains a difference
	if im.hasTenants {
		checks = slices.Concat(tenantChecks, checks)
	}
	if !im.isExport {
		checks = append(checks, foreignChecks...)
	}
	if im.storeKeyring.ID != im.keyring.ID {
		checks = append(checks, lineCheck{
			"the erasure of subject %[1]q would destroy a key that this store created: if it is the same person, run `daybook forget` first; otherwise import into a new store",
			`SELECT position, subject, '', '' FROM lines JOIN {schema}.subject_keys k USING (subject) WHERE kind = 'erasure' AND k.wrapped IS NOT NULL`,
		})
	}
	return checks
}

// check returns an error unless the store can take every staged line. It sets the counts of the result.
func (im *importer) check(ctx context.Context) error {
	if _, err := im.conn.Exec(ctx, im.sql(planSQL)); err != nil {
		return err
	}
	if im.LeaveOutChanged {
		if err := im.leaveOutChanged(ctx); err != nil {
			return err
		}
	}
	if _, err := im.conn.Exec(ctx, im.sql(neededSQL)); err != nil {
		return err
	}
	var encrypted, needsKeys, keyringUsed bool
	// Blank values of a forgotten subject are encrypted for the keyring too, although the subject never had a key.
	err := im.conn.QueryRow(ctx, im.sql(`
SELECT count(*), count(cleartext), count(encrypted) > 0, EXISTS (TABLE needed),
       (SELECT coalesce(min(line), 0) FROM numbered WHERE number > stored OR resent), (SELECT count(*) FROM numbered WHERE number <= stored AND resent),
       (SELECT id FROM {schema}.keyring), (SELECT root FROM {schema}.keyring),
       EXISTS (SELECT FROM {schema}.subject_keys WHERE had_key OR EXISTS (SELECT FROM {schema}.events, {schema}.keyring WHERE root IS NOT NULL))
  FROM planned WHERE number > stored`)).Scan(&im.pending, &im.result.Unencrypted, &encrypted, &needsKeys, &im.first, &im.resent,
		&im.storeKeyring.ID, &im.storeKeyring.Wrapped, &keyringUsed)
	if err != nil {
		return err
	}
	im.result.Events, im.result.Skipped = im.Events, im.Events-im.pending-im.result.LeftOutEvents
	im.result.LacksLifecycle = im.lacksLifecycle
	im.result.RepeatsEffects = im.RunSagas && im.exported && im.pending > 0
	im.adopt = encrypted && im.storeKeyring.ID != im.keyring.ID || needsKeys && !slices.Equal(im.storeKeyring.Wrapped, im.keyring.Wrapped)
	if im.adopt && keyringUsed {
		return errOtherKeyring
	}
	for _, c := range im.lineChecks() {
		var line int64
		var args [3]string
		// MATERIALIZED keeps the planner from choosing a slow plan that would suit an early match.
		err := im.conn.QueryRow(ctx, im.sql("WITH bad AS MATERIALIZED ("+c.query+") SELECT * FROM bad ORDER BY 1 LIMIT 1")).Scan(&line, &args[0], &args[1], &args[2])
		if err == nil {
			return fmt.Errorf("line %d: %s", line, fmt.Sprintf(c.message, args[0], args[1], args[2]))
		} else if !errors.Is(err, pgx.ErrNoRows) {
			return err
		}
	}
	im.result.KeyringReplaced = im.adopt && im.storeKeyring.ID != uuid.Nil
	if im.pending == 0 {
		return nil
	}
	if err := im.checkConsumers(ctx); err != nil {
		return err
	}
	var types []string
	err = im.conn.QueryRow(ctx, `SELECT ARRAY(SELECT DISTINCT type FROM planned WHERE number > stored)`).Scan(&types)
	if err == nil {
		im.result.TagsNotReady, err = tagadmin.Admin{DB: im.Pool, Schema: im.Schema}.DelayedBy(ctx, types)
	}
	if err != nil {
		return err
	}
	return im.checkShapes(ctx)
}

var errOtherKeyring = errors.New("the file's personal data is encrypted with other keys than this store's, or one side has rotated its keys: " +
	"import into a new store, or copy the events with Store.Import, which encrypts them again")

// checkConsumers lists the consumers that will react to the history or miss it, and refuses those that would miss it for good.
func (im *importer) checkConsumers(ctx context.Context) error {
	var inline []string
	err := im.conn.QueryRow(ctx, im.sql(`
SELECT nullif(ARRAY(`+registry.SagasSQL+` ORDER BY 1), '{}'), nullif(ARRAY(`+registry.SubscribedSQL+` ORDER BY 1), '{}'),
       ARRAY(SELECT DISTINCT consumer FROM (`+registry.RegisteredSQL(registry.Inline)+`) c ORDER BY 1)`)).Scan(&im.result.Sagas, &im.result.Rebuild, &inline)
	if err != nil {
		return err
	}
	if !im.RunSagas {
		im.result.Sagas = nil
	}
	for _, name := range inline {
		builds, err := versions.List(ctx, im.conn, im.Schema, name)
		if err != nil {
			return err
		}
		switch active, found := versions.ActiveOf(builds); {
		case found && !active.IsInline():
		case found && active.IsView() && (active.UsesQueue || !active.Adopted):
			im.inlineViews = append(im.inlineViews, name)
		default:
			return fmt.Errorf("inline projection %q would miss the events, because only the application can run it: import with Store.Import or App.Import", name)
		}
	}
	return nil
}
