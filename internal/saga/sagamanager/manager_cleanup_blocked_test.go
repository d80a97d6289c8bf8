package sagamanager

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

type breakableReactor struct {
	testReactor
	broken *atomic.Bool
}

func (r breakableReactor) Parts() (flow.Parts, error) { return flow.Parts{Reactor: r}, nil }

func (r breakableReactor) Commands(ctx context.Context, prep flow.Preparer, part flow.EventPart) ([]flow.Command, error) {
	if r.broken.Load() {
		return nil, errScript
	}
	return r.testReactor.Commands(ctx, prep, part)
}

// The start event of "parked" is a dead letter, and so is a second one of "twice", whose run was active at that time.
func TestCleanupPassesADeadLetter(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	def := script(1)
	def.broken = new(atomic.Bool)
	reactor := breakableReactor{broken: def.broken}
	w := newScriptFixture(t, def, reactor)
	clock := &manualClock{at: noon}
	cfg := fastConfig()
	cfg.Clock = clock.now
	cfg.KeepEnded = time.Hour
	cfg.Attempts = 1
	stop := w.start(w.manager(cfg, def, reactor))
	restart := func(sql string) { // a manager cleans when it starts
		stop()
		w.exec(sql)
		stop = w.start(w.manager(cfg, def, reactor))
	}
	const (
		instances = "SELECT coalesce(string_agg(key, ' ' ORDER BY key), '') FROM daybook.sagas"
		commands  = "SELECT count(*)::text FROM daybook.saga_commands WHERE saga = 'again'"
		caughtUp  = "SELECT min(floor) >= (SELECT max(position) FROM daybook.events) FROM daybook.segments WHERE consumer IN ('saga-script', 'saga-again')"
		reset     = "UPDATE daybook.segments SET floor = 0; DELETE FROM daybook.checkpoints"
	)
	want := func(wantInstances, wantCommands string) {
		t.Helper()
		livetest.Until(t, w.pool, "all events are read", caughtUp)
		w.awaitValue("the instances", wantInstances, instances)
		w.awaitValue("the reactor's commands", wantCommands, commands)
	}
	w.open("twice")
	want("twice", "1")
	def.broken.Store(true)
	w.open("parked")
	w.open("twice")
	w.awaitValue("the dead letters", "4", "SELECT count(*)::text FROM daybook.letters WHERE state = 'parked'")
	def.broken.Store(false)
	w.poke("twice", "complete")
	w.open("later")
	w.open("later", "complete")
	want("later twice", "3")
	for _, id := range livetest.QueryColumn[string](t, w.pool, "SELECT command::text FROM daybook.saga_commands") {
		w.sender.reply(uuid.MustParse(id), flow.ReplyDone)
	}
	w.awaitValue("the commands without a result", "0", commands+" AND state = 'sent'")

	clock.set(noon.Add(2 * time.Hour))
	restart("SELECT")
	want("twice", "0")
	restart(reset)
	want("twice", "0")

	letters, err := letteradmin.New(w.pool, deadletter.Config{})
	livetest.Check(t, err)
	for _, consumer := range []string{"saga-script", "saga-again"} {
		_, err := letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: consumer}), deadletter.Options{Actor: "ann", Reason: "fixed"})
		livetest.Check(t, err)
	}
	w.awaitValue("the blocked keys", "0", "SELECT count(*)::text FROM daybook.parked")
	clock.set(noon.Add(4 * time.Hour))
	restart("SELECT")
	want("parked", "2")
	w.awaitValue("the markers", "0", "SELECT count(*)::text FROM daybook.saga_history WHERE key = ''")
	restart(reset)
	want("parked", "2")
	mustEqual(t, w.queryInt("SELECT count(*) FROM sent"), 5)
}

// Both tenants have a run that spans the blocked event of acme, and an early event behind it.
func TestDeadLetterHoldsNoCleanupOfOtherTenants(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.exec(`
SELECT daybook.enable_tenants();
UPDATE daybook.segments SET floor = 100;
INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
VALUES ('saga-script', 1, 'order-acme/1', 0, 'parked', 10, 10);
INSERT INTO daybook.sagas (saga, key, tenant, run, version, kind, state, progress, content_type, data, started_by, began, position, ended_at)
SELECT 'script', t || '/' || began, t, 1, 1, 'flow', 'completed', '', '', '', gen_random_uuid(), began, 30, now() - interval '1 day'
  FROM unnest('{acme,bolt}'::text[]) t, unnest('{5,20}'::int[]) began;
INSERT INTO daybook.saga_inputs (saga, key, run, input, kind, body) OVERRIDING SYSTEM VALUE
SELECT 'script', t || '/' || input, 0, input, 'personal', '' FROM unnest('{acme,bolt}'::text[]) t, unnest('{6,40}'::int[]) input`)
	s := store.Store{Schema: "daybook", Saga: "script"}
	b := &pgx.Batch{}
	s.Clean(b, false, time.Hour, 10, new(int))
	s.ExpireEarly(b, time.Hour, 10, 10, func(store.Expired) {})
	livetest.Check(t, w.pool.SendBatch(t.Context(), b).Close())
	mustEqual(t, w.queryText("SELECT string_agg(key, ' ') FROM daybook.sagas"), "acme/5")
	mustEqual(t, w.queryText("SELECT string_agg(key, ' ') FROM daybook.saga_inputs"), "acme/40")
}

// A local step has given the run "ahead" an event that the saga has yet to read, and that may start another run.
func TestCleanupWaitsUntilTheEventsOfARunAreRead(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.exec(`
UPDATE daybook.segments SET floor = 100;
INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, began, position, ended_at)
SELECT 'script', key, 1, 1, 'flow', 'completed', '', '', '', gen_random_uuid(), 5, position, now() - interval '1 day'
  FROM (VALUES ('read', 100), ('ahead', 101)) r(key, position)`)
	b := &pgx.Batch{}
	store.Store{Schema: "daybook", Saga: "script"}.Clean(b, false, time.Hour, 10, new(int))
	livetest.Check(t, w.pool.SendBatch(t.Context(), b).Close())
	mustEqual(t, w.queryText("SELECT coalesce(string_agg(key, ' '), '') FROM daybook.sagas"), "ahead")
}
