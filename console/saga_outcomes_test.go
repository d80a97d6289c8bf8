package console_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestOutcomesOfSagasLeadToTheirLists(t *testing.T) {
	d := newDepot(t)
	livetest.Exec(t, d.pool, `INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, ended_at)
		SELECT 'delivery', key, 1, 1, 'process', state, ('{"extra":{"outcome:":"' || outcome || '"}}')::bytea, '', '', gen_random_uuid(), now() - age::interval
		  FROM (VALUES ('fine', 'completed', '', '1 min'), ('poor', 'compensated', 'refusal pay', '2 min'), ('hung', 'compensated', 'fault pack', '3 min'),
		               ('lost', 'compensated', 'fault pack', '4 min'), ('early', 'compensated', 'fault pay', '2 hours')) v(key, state, outcome, age)`)
	overview := d.get("").want(200, "Sagas by outcome", "delivery 25% (1) 25% (1) 50% (2) pack (2)").lacks("Cause unknown")
	d.get(overview.linkTo("sagas?outcome=fault")).want(200, "delivery hung compensated Compensated because pack failed or gave no answer in time", "delivery lost").
		lacks("poor", "early")
	d.get(overview.linkTo("sagas?outcome=refusal")).want(200, "delivery poor").lacks("hung")
	d.get(overview.linkTo("sagas?outcome=completed")).want(200, "delivery fine").lacks("hung")
	d.get("sagas?outcome=fault&until=1h").want(200, "delivery early").lacks("hung")
	faults := d.get("sagas?outcome=fault&since=1d&until=1h")
	d.get(faults.linkTo("sagas?outcome=fault&amp;since=1d&amp;state=compensated")).want(200, "delivery early").lacks("hung")
	d.get(faults.linkTo("sagas?since=1d&amp;state=completed")).want(200, "No instance matches", `value="1h"`)
	livetest.Exec(t, d.pool, "UPDATE daybook.sagas SET stuck = 'dead_letter', stuck_since = now() WHERE key IN ('hung', 'early')")
	d.get(faults.linkTo("sagas?since=1d&amp;state=stuck")).want(200, "delivery early", `value="1d"`).lacks("hung")
	d.get("sagas?outcome=cancelled").want(200, "No instance matches")
	d.get("sagas?since=yesterday").want(400, "is not a time", `value="yesterday"`)
	d.get("sagas?outcome=odd").want(400, "is not a known outcome")
}
