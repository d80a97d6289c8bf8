package tenants

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
)

type behindBooking struct{ ID string }

func TestTimersWaitForTheirTenantsBacklog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newBehindFixture(t)
	byID := saga.KeyOf(func(e saga.Event[sagasConfirmed]) string { return e.Stream.ID })
	book := saga.Define(saga.Process[behindBooking]{
		Name: "book", Version: 1, Events: eventstore.NewCatalog(
			eventstore.TypeOf[sagasSettled]("booking.settled"), eventstore.TypeOf[sagasConfirmed]("booking.confirmed")),
		Start: saga.StartOn(func(e saga.Event[sagasSettled]) behindBooking {
			if e.Stream.ID != "42" && !f.fixed.Load() {
				panic("poison")
			}
			return behindBooking{e.Stream.ID}
		}),
		Steps: []saga.Step[behindBooking]{{
			Name: "confirm", Do: saga.Wait[behindBooking](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "it only waits",
			Succeeded: []saga.Answer[behindBooking]{saga.OnKey(byID, func(b behindBooking, _ saga.Event[sagasConfirmed]) behindBooking { return b })},
		}},
	})
	cfg := daybook.Config{Sagas: saga.Config{Poll: 20 * time.Millisecond, MaxParked: 2, Attempts: 1}}
	app, _ := f.start(t, cfg, func(app *daybook.App) { app.Sagas(book) })
	s := &sagasFixture{App: app, pool: f.pool}
	acme := apptest.AddTenant(t, app, "acme")
	globex := apptest.AddTenant(t, app, "globex")

	s.add(acme, t, "42", sagasSettled{})
	s.add(acme, t, "blocks", sagasSettled{})
	s.add(acme, t, "has no room", sagasSettled{})
	s.add(acme, t, "42", sagasConfirmed{})
	s.add(globex, t, "42", sagasSettled{})
	livetest.Until(t, f.pool, "both instances wait", `SELECT count(*) = 2 FROM daybook.timers WHERE queue = 'saga:book'`)

	livetest.Exec(t, f.pool, `UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE queue = 'saga:book'`)
	livetest.Until(t, f.pool, "the neighbour's deadline passes, and acme's waits", `
SELECT EXISTS (SELECT FROM daybook.sagas WHERE key = 'globex/42' AND ended_at IS NOT NULL)
   AND EXISTS (SELECT FROM daybook.timers t JOIN daybook.parked p ON p.sequence = t.error WHERE t.tenant = 'acme' AND p.last_partition IS NOT NULL)`)

	f.fixed.Store(true)
	letters, err := letteradmin.New(f.pool, deadletter.Config{})
	livetest.Check(t, err)
	letter := livetest.QueryValue[uuid.UUID](t, f.pool, `SELECT letter FROM daybook.letters`)
	_, err = letters.Discard(t.Context(), deadletter.One(letter), deadletter.Options{Actor: "test", Reason: "test"})
	livetest.Check(t, err)
	s.awaitState(t, "acme/42", "completed")
	livetest.Check(t, apptest.WaitIdle(t, app))
}
