package console_test

import (
	"testing"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	personalDeadLetter = "0190f5fe-7c00-7a00-8000-000000000001"
	plainDeadLetter    = "0190f5fe-7c00-7a00-8000-000000000002"
	sagaDeadLetter     = "0190f5fe-7c00-7a00-8000-000000000003"
)

// failuresSQL stores the text "ann@example" in every place that holds an error, except for one dead letter.
const failuresSQL = `
SET LOCAL search_path = daybook;
UPDATE consumers SET state = 'stopped', reason = 'ann@example' WHERE consumer = 'parcels';
INSERT INTO consumers (consumer, version, kind) VALUES ('saga-delivery', 1, 'saga');
INSERT INTO letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors, first_errors, first_failed_at,
    last_failed_at, handler, program, id, type, schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
  SELECT id::uuid, consumer, 1, key, 0, n, 'parked', 'permanent', 1, 1, n, ARRAY[text, text], ARRAY[text], now(), now(), '', '', id::uuid, 'parcel.ordered',
    1, 0, '', '', '', '', '', '', data::bytea, now()
  FROM (VALUES (1, '` + personalDeadLetter + `', 'parcels', 'parcel-1', 'ann@example', '\301DBPRIVs'), (2, '` + plainDeadLetter + `', 'parcels', 'parcel-2', 'no scale', '{}'),
    (3, '` + sagaDeadLetter + `', 'saga-delivery', '1', 'ann@example', '{}')) l(n, id, consumer, key, text, data);
INSERT INTO parked (consumer, version, sequence, partition, state, first_position, last_position)
  SELECT consumer, version, sequence, 0, 'parked', position, position FROM letters;
INSERT INTO sagas (saga, key, run, version, kind, state, stuck, stuck_step, stuck_text, stuck_since, progress, content_type, data, started_by, correlation_id, entries)
  SELECT 'delivery', '1', 1, 1, 'process', 'running', 'dead_letter', 'ship', 'ann@example', now(),
    '{"steps":[{"name":"ship","state":"refused","text":"failed: ann@example"}]}', '', '', id, id, 3 FROM events;
INSERT INTO saga_history (saga, key, run, entry, at, kind, step, text)
  VALUES ('delivery', '1', 1, 1, now(), 'sent', 'ship', 'parcel.step'), ('delivery', '1', 1, 2, now(), 'refused', 'ship', 'failed: ann@example'),
    ('delivery', '1', 1, 3, now(), 'stuck', 'ship', 'dead_letter: ann@example');
INSERT INTO saga_commands (command, saga, key, run, step, direction, intent, type, target, content_type, data, state, reason, replied_at)
  VALUES (gen_random_uuid(), 'delivery', '1', 1, 'ship', 'do', 1, 'parcel.step', '1', '', '\301DBPRIVs', 'failed', 'ann@example', now());
INSERT INTO timers (queue, name, due_at, visible_at, error) VALUES ('saga:delivery', '1:1:1:ship/deadline', now() - interval '1 h', now() - interval '1 h', 'ann@example');
INSERT INTO schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
  VALUES ('mail', '', '@daily', 'UTC', 'skip', 'skip', '1 h', now() + interval '1 h', now());
INSERT INTO schedule_firings (job, tenant, slot, state, error, started_at, ended_at) VALUES ('mail', '', now(), 'failed', 'ann@example', now(), now())`

func TestPersonalErrorTextsNeedPayloadPermission(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))
	d.order("1")
	livetest.Exec(t, d.pool, failuresSQL)
	eventID := livetest.QueryValue[string](t, d.pool, "SELECT id::text FROM daybook.events")
	restricted := visit(t, d.app, console.User{Name: "otto", Role: console.Operator})
	restricted.get("deadletter?id="+personalDeadLetter).want(200, "payload permission").lacks("ann@example")
	restricted.get("saga?saga=delivery&key=1").want(200, "ann@example") // the store has no personal data yet

	livetest.Exec(t, d.pool, "INSERT INTO daybook.subject_keys (subject, wrapped) VALUES ('ann', 'key')")
	for _, address := range []string{
		"", "deadletters", "deadletter?id=" + personalDeadLetter, "deadletter?id=" + sagaDeadLetter, "deadletter-redrive?id=" + personalDeadLetter,
		"deadletter-discard?id=" + personalDeadLetter, "projection?name=parcels", "sagas", "saga?saga=delivery&key=1", "search?q=1", "stream?id=parcel-1",
		"trace?id=" + eventID, "schedules", "schedule?job=mail",
	} {
		d.get(address).want(200, "ann@example")
		restricted.get(address).want(200, "payload permission").lacks("ann@example")
	}
	restricted.get("saga?saga=delivery&key=1").want(200, "ship: sent parcel.step", "ship: failed")
	restricted.get("deadletters").want(200, "no scale")
	livetest.Exec(t, d.pool, "UPDATE daybook.saga_commands SET data = ''")
	restricted.get("trace?id="+eventID).want(200, "ann@example") // the instance has no personal payload now
	for _, change := range []string{
		`UPDATE sagas SET data = '\301DBPRIVs'`,
		`UPDATE sagas SET data = ''; INSERT INTO saga_inputs (saga, key, run, kind, body) VALUES ('delivery', '1', 1, 'event', 'x\301DBPRIVs')`,
		`DELETE FROM saga_inputs;
		 INSERT INTO events (version, id, partition, stream_id, type, data) VALUES (1, gen_random_uuid(), 0, 'parcel-9', 'parcel.cleared', '\301DBPRIVs');
		 UPDATE saga_history h SET event = e.id, position = e.position FROM events e WHERE e.stream_id = 'parcel-9'`,
	} {
		livetest.Exec(t, d.pool, "SET LOCAL search_path = daybook; "+change)
		restricted.get("trace?id="+eventID).want(200, "payload permission").lacks("ann@example")
	}
	restricted.get("deadletter?id="+plainDeadLetter).want(200, "no scale")

	livetest.Exec(t, d.pool, `DELETE FROM daybook.letters; UPDATE daybook.sagas SET state = 'compensated', ended_at = now(), stuck = '', stuck_since = NULL`)
	for _, address := range []string{"sagas?state=all", "saga?saga=delivery&key=1", "search?q=1", "stream?id=parcel-1", "trace?id=" + eventID} {
		d.get(address).want(200, "because ship was given up (ann@example)")
		restricted.get(address).want(200, "because ship was given up (Error text hidden").lacks("ann@example")
	}
}
