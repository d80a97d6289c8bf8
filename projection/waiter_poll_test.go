package projection

import (
	"context"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestUsualPollAgreesWithTheFullOne(t *testing.T) {
	t.Parallel()
	v := counts("polled")
	w := newFixture(t, v)
	stop := w.start(w.runner(Config{}, v))
	w.append("s", added{1})
	token := w.append("s", added{1})
	w.wait(token, v)
	stop()
	const (
		behind = "UPDATE daybook.segments SET floor = 1;"
		block  = `INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
SELECT 'polled', 1, stream_id, partition, 'parked', %[1]d, %[1]d FROM daybook.streams`
		markPartition = "INSERT INTO daybook.checkpoints SELECT 'polled', 1, '', partition, 2 FROM daybook.streams"
		failOver      = "UPDATE daybook.store SET timeline_start = 9;"
		loseEvent     = "SET LOCAL session_replication_role = replica; DELETE FROM daybook.events WHERE position = 2"
	)
	for _, c := range []struct {
		name, change   string
		usual, reached bool
	}{
		{"reached", "", true, true},
		{"behind without a worker", behind, true, false},
		{"behind with a worker", behind + "UPDATE daybook.segments SET expires_at = 'infinity'", true, false},
		{"only its partition is ahead", behind + markPartition, false, true},
		{"a later event is blocked", fmt.Sprintf(block, 3), true, true},
		{"its event is blocked", fmt.Sprintf(block, 2), false, false},
		{"paused", behind + "UPDATE daybook.consumers SET state = 'paused'", false, false},
		{"not active", "UPDATE daybook.projection_versions SET role = 'building', target = 3", false, false},
		{"not installed", "DELETE FROM daybook.consumers", false, false},
		{"part of the partitions", "UPDATE daybook.segments SET last_partition = 0", false, false},
		{"another epoch", "UPDATE daybook.store SET epoch = gen_random_uuid()", false, false},
		{"survived a failover", failOver, false, true},
		{"lost in a failover", failOver + loseEvent, false, false},
		{"an unrecorded failover", "UPDATE daybook.store SET timeline = timeline + 1", false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx, err := w.pool.Begin(t.Context())
			livetest.Check(t, err)
			defer func() { livetest.Check(t, tx.Rollback(t.Context())) }()
			_, err = tx.Exec(t.Context(), c.change)
			livetest.Check(t, err)
			poll := func(unusual bool) (result string, usual, reached bool) {
				q := newTokenWait(token)
				q.projections = []Named{v}
				q.unusual = unusual
				livetest.Check(t, q.add(v.ConsumerRef()))
				behind, err := q.poll(t.Context(), tx)
				result = fmt.Sprintf("error %v, server %+v", err, *q.server)
				if behind != nil {
					result += fmt.Sprintf(", %v, idle %t", q.staleError(behind, context.Canceled), behind.idle)
				}
				return result, !q.unusual, behind == nil && err == nil
			}
			want, _, _ := poll(true)
			if got, usual, reached := poll(false); got != want || usual != c.usual || reached != c.reached {
				t.Errorf("got %s, usual %t, reached %t; want %s, %t, %t", got, usual, reached, want, c.usual, c.reached)
			}
		})
	}
}
