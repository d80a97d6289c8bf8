package console_test

import (
	"html"
	"regexp"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	viewDeadLetter  = "0190f5fe-7c00-7a00-8000-000000000001"
	plainDeadLetter = "0190f5fe-7c00-7a00-8000-000000000002"
	sagaDeadLetter  = "0190f5fe-7c00-7a00-8000-000000000003"
)

// failuresSQL stores the text "ann@example" in every place that holds an error.
const failuresSQL = `
SET LOCAL search_path = daybook;
UPDATE consumers SET state = 'stopped', reason = 'ann@example' WHERE consumer = 'parcels';
INSERT INTO consumers (consumer, version, kind) VALUES ('saga-delivery', 1, 'saga');
INSERT INTO letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors, first_errors, first_failed_at,
    last_failed_at, handler, program, id, type, schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
  SELECT id::uuid, consumer, 1, key, 0, n, 'parked', 'permanent', 1, 1, n, ARRAY[text, text], ARRAY[text], now(), now(), '', '', id::uuid, 'parcel.ordered',
    1, 0, '', '', '', '', '', '', data::bytea, now()
  FROM (VALUES (1, '` + viewDeadLetter + `', 'parcels', 'parcel-1', 'ann@example', '{}'), (2, '` + plainDeadLetter + `', 'parcels', 'parcel-2', 'no scale for ann@example', '{}'),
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
  VALUES (gen_random_uuid(), 'delivery', '1', 1, 'ship', 'do', 1, 'parcel.step', '1', '', '{}', 'failed', 'ann@example', now());
INSERT INTO timers (queue, name, due_at, visible_at, error) VALUES ('saga:delivery', '1:1:1:ship/deadline', now() - interval '1 h', now() - interval '1 h', 'ann@example');
INSERT INTO schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
  VALUES ('mail', '', '@daily', 'UTC', 'skip', 'skip', '1 h', now() + interval '1 h', now());
INSERT INTO schedule_firings (job, tenant, slot, state, error, started_at, ended_at) VALUES ('mail', '', now(), 'failed', 'ann@example', now(), now())`

func TestErrorTextsNeedPayloadPermission(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	d.install(d.view(1))
	d.order("1")
	livetest.Exec(t, d.pool, failuresSQL)
	eventID := livetest.QueryValue[string](t, d.pool, "SELECT id::text FROM daybook.events")
	restricted := visit(t, d.app, console.User{Name: "otto", Role: console.Operator})
	for _, address := range []string{
		"", "deadletters", "deadletter?id=" + viewDeadLetter, "deadletter?id=" + sagaDeadLetter, "deadletter-redrive?id=" + viewDeadLetter,
		"deadletter?id=" + plainDeadLetter, "deadletter-discard?id=" + plainDeadLetter,
		"projection?name=parcels", "sagas", "saga?saga=delivery&key=1", "search?q=1", "stream?id=parcel-1",
		"trace?id=" + eventID, "schedules", "schedule?job=mail",
	} {
		d.get(address).want(200, "ann@example")
		restricted.get(address).want(200, "payload permission").lacks("ann@example")
	}
	restricted.get("saga?saga=delivery&key=1").want(200, "ship: sent parcel.step", "ship: failed")
	restricted.neverShows("ann@example", parcelContent)

	livetest.Exec(t, d.pool, `DELETE FROM daybook.letters; UPDATE daybook.sagas SET state = 'compensated', ended_at = now(), stuck = '', stuck_since = NULL`)
	for _, address := range []string{"sagas?state=all", "saga?saga=delivery&key=1", "search?q=1", "stream?id=parcel-1", "trace?id=" + eventID} {
		d.get(address).want(200, "because ship was given up (ann@example)")
		restricted.get(address).want(200, "because ship was given up (Error text hidden").lacks("ann@example")
	}
}

var pageLink = regexp.MustCompile(`href="([a-z][a-z-]*(?:\?[^"#]*)?)["#]`)

// neverShows follows all links from the Overview, and checks that no page has one of the secrets.
func (b *browser) neverShows(secrets ...string) {
	b.t.Helper()
	addresses := []string{""}
	for i := 0; i < len(addresses); i++ {
		if i == 500 {
			b.t.Fatalf("the links do not end: %q", addresses[i:])
		}
		for _, found := range pageLink.FindAllStringSubmatch(b.get(addresses[i]).lacks(secrets...).body, -1) {
			if address := html.UnescapeString(found[1]); !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}
	if !slices.Contains(addresses, "workers") {
		b.t.Fatalf("the Overview has led only to %q", addresses)
	}
}
