//go:build unix

package failover

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/banktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A default App runs through the loss of the leader's machine and a switchover. At the end, the first host of its URL is
// down and the second is a standby. Two more Apps transfer between hot accounts during both changes.
func TestPatroniFailoverAndSwitchover(t *testing.T) {
	t.Parallel()
	p := startPatroni(t)
	first, second, third := p.roles(nil)
	pool := connect(t, fmt.Sprintf("postgres://postgres:%s@%s,%s,%s/postgres?target_session_attrs=read-write&connect_timeout=5&sslmode=disable",
		p.password, first.address, second.address, third.address))
	app := daybook.New(pool, daybook.Config{Logger: logOnFailure(t).Logger()})
	t.Cleanup(app.Close)
	registerShop(app)
	check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	w := startWriters(t.Context(), t, app, 8)
	w.advance(200)
	var journal banktest.Journal
	besideShop := func(cfg *daybook.Config) { cfg.Accept = append(cfg.Accept, "saga-unregistered:sale") }
	tellers := []banktest.Teller{banktest.Start(t, pool, besideShop).Tell, banktest.Start(t, pool, besideShop).Tell}
	stopTransfers := journal.Load(t, 24, tellers...)
	journal.Advance(t, 50)

	journal.LosingUnconfirmed(func() {
		journal.Advance(t, 25) // more than there are clients, so one of these orders is new
		p.kill(first)
		stopTransfers() // the clients repeat their keyed orders until there is a leader
	})
	second, third, _ = p.roles(first)
	t.Logf("gap in service after killing the leader: %v", w.advance(200))
	stopTransfers = journal.Load(t, 24, tellers...)
	journal.Advance(t, 50)
	p.switchOver(second, third)
	journal.Advance(t, 50)
	stopTransfers()
	p.roles(second)
	t.Logf("gap in service during the switchover: %v", w.advance(200))

	w.stop()
	if !w.wantOnly(eventstore.ErrUnavailable) {
		t.Error("no writer noticed an outage")
	}
	w.wantExact(app, pool, "")
	auditBank(t, &journal, pool)
	livetest.Eventually(t, "the App is ready", func() bool { return app.Health(t.Context()).Ready })
	store, err := app.Open(t.Context())
	check(t, err)
	if defects, err := store.Check(t.Context(), 10); err != nil || len(defects) > 0 {
		t.Errorf("check: %v, %v", defects, err)
	}
}

func connect(t *testing.T, url string) *pgxpool.Pool {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	return livetest.Connect(t, cfg)
}

func logOnFailure(t *testing.T) *livetest.LogBuffer {
	log := new(livetest.LogBuffer)
	t.Cleanup(func() {
		if text := log.String(); t.Failed() {
			t.Logf("the application's log ends with:\n%s", text[max(0, len(text)-6000):])
		}
	})
	return log
}

// No worker runs, so Enqueue has to advance the position sequence itself.
func TestEnqueueIsTheFirstWriteAfterFailover(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	app := daybook.New(c.pool, daybook.Config{Logger: logOnFailure(t).Logger()})
	t.Cleanup(app.Close)
	registerShop(app)
	check(t, app.Migrate(t.Context()))
	check(t, place(t.Context(), app, 4))
	c.promote(c.standby(nil))
	check(t, place(t.Context(), app, 8))
}
