package postgres_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

func TestKeysOutliveAnUnfinishedCommand(t *testing.T) {
	t.Parallel()
	store, pool, clock := clockedStore(t, time.Hour)
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('commands', 1, 'dispatcher')`)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition) VALUES ('commands', 1, 0, 0, 0)`)
	mustExec(t, pool, `INSERT INTO daybook.outbox (first_position, last_position, id, partition, topic, key, type, content_type, data, recorded_at)
		SELECT p, p, gen_random_uuid(), 0, 'commands', 'k', 'pay', 'text/plain', 'x', $1 FROM nextval('daybook.log_position') p`, clock.now())
	key := newKey()
	mustAppendOnce(t, store, key, eventstore.Outcome{Kind: eventstore.OutcomeDone}) // The dispatcher then dies before its checkpoint.
	storedAfterDays := func() bool {
		for range 3 {
			clock.step(24 * time.Hour)
			mustRotate(t, store)
		}
		return queryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM daybook.outcomes)`)
	}
	if !storedAfterDays() {
		t.Fatal("the key was removed, so the command would take effect again")
	}
	mustExec(t, pool, `UPDATE daybook.segments SET floor = (SELECT max(first_position) FROM daybook.outbox)`)
	if storedAfterDays() {
		t.Error("the key of a finished command was retained")
	}
}
