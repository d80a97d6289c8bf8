package dispatch

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// storePuts lets a dispatcher move n commands of type put to the table, and stops it.
func (f *fixture) storePuts(n int, put func(till string)) {
	f.t.Helper()
	f.exec("INSERT INTO daybook.command_types (type, paused_at) VALUES ('till.put', now())")
	stop := f.start(f.dispatcher(nil, Config{}))
	for i := range n {
		put(fmt.Sprint(i % 3))
	}
	f.awaitRows(n)
	livetest.Until(f.t, f.pool, "the checkpoint passes the rows", "SELECT max(position) <= (SELECT floor FROM daybook.segments WHERE consumer = 'commands') FROM daybook.queued_commands")
	livetest.Check(f.t, stop())
	f.exec("DELETE FROM daybook.command_types")
}

// A leader of release 0.3 or 0.4 has held its checkpoint before the rows, so the next one reads their commands again.
func TestLeaderTakesOverAHeldCheckpoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	s := newSender(f)
	f.storePuts(6, s.put)
	f.exec("UPDATE daybook.segments SET floor = 0; DELETE FROM daybook.checkpoints")
	s.put("0")
	f.start(f.dispatcher(nil, Config{}))
	s.wantAllDone()
	f.awaitRows(0)
}
