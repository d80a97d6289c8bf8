package tenants

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

// The subtests run in order, on the same databases.
func TestWorkMovesWithItsTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := &tripWorld{pools: shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}, calls: map[string][]string{}, answers: map[string]func() error{}}
	livetest.Exec(t, w.pools["s2"], `UPDATE daybook.epochs SET epoch = gen_random_uuid()`) // both databases are copies of one template
	cfg := moveConfig(t)
	cfg.Privacy.KMS = newKeyset(t)
	cfg.MaxConns += keyring.Conns
	w.Shards, _ = moveStart(t, w.pools, cfg, w.register)
	t.Run("keys and personal values, there and back", func(t *testing.T) { testMovedSagas(t, w.add(t, "sagas")) })
	t.Run("commands after an abandoned pause", func(t *testing.T) { testMovedCommands(t, w.add(t, "commands")) })
	t.Run("a running call ends on the source", func(t *testing.T) { testMovedCall(t, w.add(t, "call")) })
	t.Run("frozen work does not change", func(t *testing.T) { testFrozenWork(t, w.add(t, "frozen")) })
}

func testMovedSagas(t *testing.T, x *tripTenant) {
	ann := tripBooked{"ann", "ann@example.com"}
	bob := tripConfirmed{"bob", "bob@example.com"}
	x.answer(tripLater, "charge early", "welcome early")
	x.send("early", ann)
	x.send("early", bob) // the instance keeps it for a later step
	x.send("paused", ann)
	x.until("the trip is charged", `SELECT EXISTS (SELECT FROM daybook.timers WHERE tenant = $1 AND queue = 'saga:trip' AND name LIKE '%paused%confirm%')`)
	_, err := x.sagas().Pause(t.Context(), sagaadmin.Of("trip", "sagas/paused"))
	livetest.Check(t, err)
	x.until("the trip is paused", `SELECT EXISTS (SELECT FROM daybook.sagas WHERE tenant = $1 AND paused_at IS NOT NULL)`)
	x.send("paused", bob)
	x.awaitRetries(2)
	const dueSQL = `SELECT min(due_at) FROM daybook.timers WHERE tenant = 'sagas' AND queue = 'saga:remind'`
	due := livetest.QueryValue[time.Time](t, x.pool, dueSQL)

	began := time.Now()
	x.moveTo("s2")
	if shift := livetest.QueryValue[time.Time](t, x.pool, dueSQL).Sub(due); shift <= 0 || shift > time.Since(began) {
		t.Errorf("a move of %v has postponed a timer by %v", time.Since(began), shift)
	}
	buffered, _, err := flow.DecodeInput(livetest.QueryValue[[]byte](t, x.pool, `SELECT body FROM daybook.saga_inputs`))
	livetest.Check(t, err)
	if want := livetest.QueryValue[int64](t, x.pool, `SELECT position FROM daybook.events WHERE id = $1`, buffered.Event.ID); buffered.Event.Position.Ordinal() != want {
		t.Errorf("the buffered event has the position %v, want %d", buffered.Event.Position, want)
	}
	x.awaitRetries(2)
	x.answer(nil, "charge early", "welcome early")
	x.endBackoffs()
	key := x.await(t, "charge early", 1)[0]
	x.want(t, "refund early", key+" bob@example.com")
	x.want(t, "charge early", key, key)
	welcome := x.await(t, "welcome early", 1)[0]
	x.want(t, "welcome early", welcome, welcome)
	x.send("born", ann)
	x.await(t, "charge born", 1)

	x.moveTo("s1")
	x.send("born", bob)
	_, err = x.sagas().Resume(t.Context(), sagaadmin.Of("trip", "sagas/paused"), false)
	livetest.Check(t, err)
	livetest.Exec(t, x.pool, `UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE tenant = 'sagas' AND queue = 'saga:remind'`)
	for _, id := range []string{"early", "paused", "born"} {
		x.want(t, "refund "+id, x.await(t, "charge "+id, 1)[0]+" bob@example.com")
		x.want(t, "remind "+id, "ann@example.com")
	}
	x.send("early", ann)
	if again := x.await(t, "charge early", 3)[2]; again == key {
		t.Errorf("a new instance uses the key %s again", key)
	}
}

func testMovedCommands(t *testing.T, x *tripTenant) {
	setPaused := func(shard string, paused bool) {
		livetest.Exec(t, x.pools[shard], `
INSERT INTO daybook.command_types (type, paused_at) VALUES ('trip.job', CASE WHEN $1 THEN now() END)
    ON CONFLICT (type) DO UPDATE SET paused_at = excluded.paused_at`, paused)
	}
	x.answer(tripLater, "first", "dropped")
	x.answer(tripNever, "failed", "retried")
	for _, name := range []string{"first", "second", "third"} {
		x.enqueue("line", name)
	}
	dropped := x.enqueue("other", "dropped")
	failed := x.enqueue("failures", "failed")
	retried := x.enqueue("failures", "retried")
	x.awaitRetries(2)
	x.until("two commands have failed", `SELECT count(*) = 2 FROM daybook.failed_commands WHERE tenant = $1`)
	setPaused("s1", true)
	apptest.WantError(t, x.Move(t.Context(), x.name, "s2"), "commands of type trip.job", "pause it there too", "the target has no copy")
	setPaused("s2", true)

	// The first move copies the work, waits for the test's lock, and fails.
	livetest.Exec(t, x.pool, `
CREATE FUNCTION public.stay() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_advisory_xact_lock(7); RAISE 'broken'; END$$;
CREATE TRIGGER stay AFTER UPDATE ON daybook.tenants FOR EACH ROW WHEN (NEW.state = 'left' AND NEW.name = 'commands') EXECUTE FUNCTION public.stay()`)
	gate, err := x.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer gate.Rollback(t.Context())
	livetest.Exec(t, gate, `SELECT pg_advisory_xact_lock(7)`)
	moved := make(chan error, 1)
	go func() { moved <- x.Move(t.Context(), x.name, "s2") }()
	livetest.Until(t, x.pools["s2"], "the target has the work", `SELECT EXISTS (SELECT FROM daybook.tenant_moves WHERE tenant = $1 AND copied > 0)`, x.name)
	if !livetest.QueryValue[bool](t, x.pools["s2"], `
SELECT EXISTS (SELECT FROM daybook.arriving_work) AND NOT EXISTS (SELECT FROM daybook.failed_commands UNION ALL SELECT FROM daybook.tenant_commands('commands'))`) {
		t.Error("the target does not hold the work back")
	}
	livetest.Check(t, gate.Rollback(t.Context()))
	apptest.WantError(t, <-moved, "broken")
	livetest.Exec(t, x.pool, `DROP TRIGGER stay ON daybook.tenants`)
	action, err := x.commands().Cancel(t.Context(), dropped, "ops", "")
	livetest.Check(t, err)
	_, err = x.commands().Wait(t.Context(), action)
	livetest.Check(t, err)
	x.answer(nil, "first", "dropped", "failed", "retried")
	livetest.Exec(t, x.pool, `UPDATE daybook.consumers SET state = 'paused' WHERE consumer = 'commands'`)
	x.until("the dispatcher has paused", `SELECT $1 <> '' AND expires_at < now() FROM daybook.segments WHERE consumer = 'commands'`)
	_, err = x.commands().Retry(t.Context(), retried, "ops", "")
	livetest.Check(t, err)
	x.enqueue("line", "unread")
	_, err = x.commands().Cancel(t.Context(), x.enqueue("other", "cancelled"), "ops", "")
	livetest.Check(t, err)

	x.moveTo("s2")
	livetest.Exec(t, x.pools["s1"], `UPDATE daybook.consumers SET state = 'running' WHERE consumer = 'commands'`)
	x.enqueue("line", "new")
	x.awaitRetries(1)
	setPaused("s1", false)
	setPaused("s2", false)
	x.endBackoffs()
	x.want(t, "line", "first", "second", "third", "unread", "new")
	x.want(t, "failures", "retried")
	_, err = x.commands().Retry(t.Context(), failed, "ops", "")
	livetest.Check(t, err)
	x.want(t, "failures", "retried", "failed")
	x.until("all operations have ended", `
SELECT count(*) FILTER (WHERE state = 'done') = 7 AND count(*) FILTER (WHERE code = 'cancelled') = 2 FROM daybook.operations WHERE starts_with(scope, $1 || '/')`)
	x.want(t, "other")
}

func testMovedCall(t *testing.T, x *tripTenant) {
	release := make(chan struct{})
	x.answer(func() error {
		<-release
		return nil
	}, "charge slow")
	x.send("slow", tripBooked{"ann", "ann@example.com"}, bus.WithKey("once"))
	key := x.await(t, "charge slow", 1)[0]
	livetest.Exec(t, x.pools["s2"], `
CREATE SEQUENCE copies;
CREATE FUNCTION count_copy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.copies'); RETURN NULL; END $$;
CREATE TRIGGER count_copy AFTER INSERT ON daybook.outcomes FOR EACH ROW WHEN (NEW.key = 'once') EXECUTE FUNCTION count_copy()`)
	held, err := x.pool.Begin(t.Context()) // an old transaction must not make a round copy a row again
	livetest.Check(t, err)
	defer held.Rollback(t.Context())
	livetest.Exec(t, held, `SELECT pg_current_xact_id()`)
	x.send("other", tripConfirmed{}, bus.WithKey("once"), bus.InScope("other"))

	moved := make(chan error, 1)
	go func() { moved <- x.Move(t.Context(), x.name, "s2") }()
	func() {
		defer close(release)
		x.until("the move waits for the call", `
SELECT EXISTS (SELECT FROM daybook.tenants WHERE name = $1 AND state = 'leaving' AND since < now() - interval '1 second')`)
	}()
	livetest.Check(t, held.Rollback(t.Context()))
	livetest.Check(t, <-moved)
	x.pool = x.pools["s2"]
	if copies := livetest.QueryValue[int](t, x.pool, `SELECT last_value FROM copies`); copies != 2 {
		t.Errorf("2 outcomes were copied %d times", copies)
	}
	x.send("slow", tripConfirmed{"bob", "bob@example.com"})
	x.want(t, "refund slow", key+" bob@example.com")
	x.want(t, "charge slow", key)
}

func testFrozenWork(t *testing.T, x *tripTenant) {
	x.answer(tripLater, "cold")
	x.answer(tripNever, "broken")
	waiting := x.enqueue("cold-target", "cold")
	failed := x.enqueue("broken-target", "broken")
	x.send("cold", tripBooked{"ann", "ann@example.com"})
	x.awaitRetries(1)
	x.until("the work waits", `
SELECT EXISTS (SELECT FROM daybook.failed_commands WHERE tenant = $1) AND EXISTS (SELECT FROM daybook.timers WHERE tenant = $1 AND queue = 'saga:trip' AND name LIKE '%confirm%')`)
	claim := &tenantsql.Claim{Schema: "daybook", Tenant: x.name}
	become := func(state tenancy.State) {
		livetest.Check(t, pgx.BeginFunc(t.Context(), x.pool, func(tx pgx.Tx) error {
			return errors.Join(claim.Take(t.Context(), tx), claim.Save(t.Context(), tx, state))
		}))
	}
	claim.PauseEnds = time.Now().Add(time.Hour)
	become(tenancy.Leaving)
	livetest.Check(t, claim.SetFrozen(t.Context(), x.pool, true))

	for _, id := range []uuid.UUID{waiting, failed} {
		_, err := x.commands().Cancel(t.Context(), id, "ops", "")
		wantIs(t, err, eventstore.ErrTenantMoved)
		_, err = x.commands().Retry(t.Context(), id, "ops", "")
		wantIs(t, err, eventstore.ErrTenantMoved)
	}
	_, err := x.sagas().Pause(t.Context(), sagaadmin.Of("trip", "frozen/cold"))
	livetest.Check(t, err)
	x.until("the plan has ended", `SELECT state <> 'open' FROM daybook.saga_plan_items WHERE key = $1 || '/cold'`)
	if result := livetest.QueryValue[string](t, x.pool, `SELECT result FROM daybook.saga_plan_items WHERE key = 'frozen/cold'`); !strings.Contains(result, "is moving") {
		t.Errorf("the pause of an instance has the result %q, want a refusal", result)
	}

	become(tenancy.Active)
	x.answer(nil, "cold")
	_, err = x.commands().Retry(t.Context(), waiting, "ops", "")
	livetest.Check(t, err)
	x.want(t, "cold-target", "cold")
	x.send("cold", tripConfirmed{"bob", "bob@example.com"})
	x.await(t, "refund cold", 1)
}
