package tenants

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// statesSQL records the states of the tenants of a store.
const statesSQL = `
CREATE TABLE public.states (n serial, state text);
CREATE FUNCTION public.note_state() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.states (state) VALUES (NEW.state); RETURN NULL; END';
CREATE TRIGGER note_state AFTER UPDATE ON daybook.tenants FOR EACH ROW WHEN (NEW.state <> OLD.state) EXECUTE FUNCTION public.note_state()`

func TestMoveReopensItsTenantAtTheLimit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	cfg := moveConfig(t)
	cfg.MaxMovePause = 2 * time.Second
	cfg.Commands.Timeout = time.Hour
	gate := newMoveGate(t)
	s, acme := moveStart(t, pools, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		bus.Handle(app.Bus(), bus.TypeOf[moveEffect]("report", bus.WithoutKey()), func(ctx context.Context, _ moveEffect) (bus.Reply, error) {
			return bus.Reply{}, gate.pass(ctx)
		})
	})
	defer gate.open()
	livetest.Check(t, shardsPlace(acme, s, "acme", "1"))
	livetest.Exec(t, pools["s1"], statesSQL)
	_, err := s.Enqueue(acme, "1", moveEffect{})
	livetest.Check(t, err)
	<-gate.reached

	apptest.WantError(t, s.Move(acme, "acme", "s2"), "3 pauses exceeded their limit of 2s", "MaxMovePause")
	got := livetest.QueryColumn[string](t, pools["s1"], `SELECT state FROM public.states ORDER BY n`)
	if want := slices.Repeat([]string{"leaving", "active"}, 3); !slices.Equal(got, want) {
		t.Errorf("the source went through %q, want %q", got, want)
	}
	livetest.Check(t, shardsPlace(acme, s, "acme", "2"))
	if found := deletionDump(t, pools["s2"], "acme/"); len(found) > 0 {
		t.Errorf("the target keeps %v", found)
	}
	if paused := livetest.QueryValue[time.Duration](t, pools["s1"], `SELECT paused FROM daybook.placements`); paused <= 2*time.Second {
		t.Errorf("the move reports %v, want the total of its pauses", paused)
	}
	if livetest.QueryValue[bool](t, pools["s1"], `SELECT erasures_resume IS NOT NULL FROM daybook.tenant_moves`) {
		t.Error("the source still holds erasures back")
	}
}

func TestPauseEndsWithoutItsMover(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t)
	app := apptest.NewWithTenants(t, pool, func(*daybook.App) {})
	livetest.Check(t, app.Migrate(t.Context()))
	for _, tenant := range []string{"early", "late", "suspended", "unlimited"} {
		apptest.AddTenant(t, app, tenant)
	}
	livetest.Exec(t, pool, `
UPDATE daybook.tenants SET state = 'leaving';
INSERT INTO daybook.tenant_moves (tenant, resumes_as, pause_ends)
VALUES ('early', 'active', now() + interval '1 hour'), ('late', 'active', now() - interval '1 minute'),
       ('suspended', 'suspended', now() - interval '1 minute'), ('unlimited', 'active', NULL)`)
	livetest.Check(t, mover.ReopenOverdue(t.Context(), pool, "daybook"))
	got := livetest.QueryColumn[string](t, pool, `
SELECT concat_ws(' ', t.name, t.state, m.pause_ends IS NULL) FROM daybook.tenants t JOIN daybook.tenant_moves m ON m.tenant = t.name ORDER BY 1`)
	if want := []string{"early leaving f", "late active t", "suspended suspended t", "unlimited leaving t"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The hold on erasures lapses if nobody continues a move. The copy must not bring the erased data back.
func TestMoveCopiesAgainAfterAnErasure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	gate := newMoveGate(t)
	cfg := moveConfig(t)
	cfg.Accept = []string{"deletion-unchecked"}
	s, acme := moveStart(t, pools, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		app.Project(projection.Projection{Name: "gate", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, _ pgx.Tx, _ projection.Event[apptest.Placed]) error {
				if app.Shard() == "s1" {
					return nil
				}
				return gate.pass(ctx)
			})}})
	})
	livetest.Check(t, shardsPlace(acme, s, "acme", "deleted"))
	livetest.Check(t, shardsPlace(acme, s, "acme", "kept"))

	finish := moveUntil(t, s, "s2", gate)
	livetest.Check(t, pgx.BeginFunc(acme, pools["s1"], func(tx pgx.Tx) error { // one transaction, because the move renews its hold
		_, err := tx.Exec(acme, `
UPDATE daybook.tenant_moves SET erasures_resume = now();
SELECT daybook.start_deletion('order-acme/deleted', 'ops', 'test', NULL)`)
		return err
	}))
	livetest.Check(t, finish())

	got := livetest.QueryColumn[string](t, pools["s2"], `SELECT stream_id FROM daybook.events WHERE tenant = 'acme' UNION ALL SELECT key FROM readmodels.order_status`)
	if want := []string{"order-acme/kept", "kept"}; !slices.Equal(got, want) {
		t.Errorf("the target has %q, want %q", got, want)
	}
	wantIs(t, shardsPlace(acme, s, "acme", "deleted"), eventstore.ErrStreamClosed)
}
