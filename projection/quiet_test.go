package projection

import (
	"context"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// An event of a quiet stream reaches the read model while writers wait for a locked stream.
func TestLockedStreamDoesNotDelayOthers(t *testing.T) {
	testscale.Long(t)
	v := counts("quiet_beside_hot")
	w := openFixture(t, postgrestest.New(t), v)
	writers := max(testscale.N(64), 16)
	busy := livetest.Store(t, w.pool, postgres.Config{MaxConns: int32(writers + 2)})
	w.start(w.runner(Config{}, v))
	w.append("hot", other{"x"})

	var waiting sync.WaitGroup
	defer waiting.Wait()
	lock, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer lock.Rollback(context.Background())
	livetest.Exec(t, lock, "SELECT FROM daybook.streams WHERE stream_id = $1 FOR UPDATE", stream("hot").String())
	for range writers {
		write := eventstore.To(stream("hot"), eventstore.AnyVersion, encode(t, other{"x"})...)
		waiting.Go(func() {
			if _, err := busy.Append(context.Background(), write); err != nil {
				t.Error(err)
			}
		})
	}
	const allWait = `SELECT count(*) >= $1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`
	livetest.Until(t, w.pool, "all writers wait for the hot stream", allWait, writers)

	if _, err := v.Get(t.Context(), w.pool, "quiet", AtLeast(w.append("quiet", added{1})), Within(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	if !livetest.QueryValue[bool](t, w.pool, allWait, writers) {
		t.Error("the writers stopped waiting before the event was read")
	}
}
