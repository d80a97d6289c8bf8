package projection

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

func TestWaitThatCannotAskIsLoggedOnce(t *testing.T) {
	var log livetest.LogBuffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(log.Logger())
	loggedUnasked.Clear()
	pool, v := pgtest.New(t), tallyView(1)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { livetest.Check(t, tx.Rollback(t.Context())) }()
	q := newTokenWait(eventstore.MakeToken(uuid.New(), eventstore.Mark{Position: eventstore.PositionAt(1)}))
	livetest.Check(t, q.add(v.ConsumerRef()))
	for _, c := range []struct {
		name   string
		db     Querier
		behind laggard
		waited time.Duration
		logged int
	}{
		{"on a pool", pool, laggard{name: v.Name}, time.Second, 0},
		{"that is short", tx, laggard{name: v.Name}, time.Millisecond, 0},
		{"without a worker", tx, laggard{name: v.Name, idle: true}, time.Second, 0},
		{"on a standby", tx, laggard{name: v.Name, standby: true}, time.Second, 0},
		{"in a transaction", tx, laggard{name: v.Name}, time.Second, 1},
		{"that is repeated", tx, laggard{name: v.Name}, time.Second, 1},
	} {
		q.askElsewhere(t.Context(), &demand.Asker{DB: c.db}, &c.behind, c.waited)
		if got := strings.Count(log.String(), "wait on the pool"); got != c.logged {
			t.Errorf("after a wait %s, the log has %d warnings, want %d", c.name, got, c.logged)
		}
	}
}
