package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/saga/scheduler"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

type (
	sagasBooked struct {
		Guest string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
	sagasConfirmed struct{}
	sagasSettled   struct{}
	sagasBooking   struct {
		ID    string
		Guest string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
)

var sagasEvents = eventstore.NewCatalog(eventstore.TypeOf[sagasBooked]("booking.booked"),
	eventstore.TypeOf[sagasConfirmed]("booking.confirmed"), eventstore.TypeOf[sagasSettled]("booking.settled"))

// sagasFixture is a running App with tenants. It records the calls of its sagas and jobs.
type sagasFixture struct {
	*daybook.App
	pool *pgxpool.Pool

	mu    sync.Mutex
	calls map[string][]string // the provider's keys, by "tenant function argument"
}

func newSagasFixture(t *testing.T, keyset string, register func(*sagasFixture)) *sagasFixture {
	const poll = 20 * time.Millisecond
	f := &sagasFixture{pool: newDatabase(t), calls: map[string][]string{}}
	cfg := daybook.Config{
		Tenants: true, Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		Sagas: saga.Config{Poll: poll, LocalBudget: time.Second}, Schedules: schedule.Config{Poll: poll},
	}
	inner.Of(&cfg).ScheduleRefresh = 5 * poll
	if keyset != "" {
		cfg.Privacy.KMS = privacy.LocalKeyset(keyset)
	}
	f.App = daybook.New(f.pool, cfg)
	t.Cleanup(f.Close)
	register(f)
	apptest.Start(t, f.App)
	return f
}

func (f *sagasFixture) record(ctx context.Context, call, key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	call = tenancy.From(ctx) + " " + call
	f.calls[call] = append(f.calls[call], key)
}

func (f *sagasFixture) keys(call string) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.calls[call])
}

// await returns the key of the nth such call.
func (f *sagasFixture) await(t *testing.T, call string, n int) string {
	t.Helper()
	livetest.Eventually(t, call, func() bool { return len(f.keys(call)) >= n })
	return f.keys(call)[n-1]
}

func (f *sagasFixture) add(ctx context.Context, t *testing.T, id string, payload any, change ...func(*eventstore.EventData)) {
	t.Helper()
	e, err := sagasEvents.Encode(payload)
	livetest.Check(t, err)
	for _, c := range change {
		c(&e)
	}
	_, err = f.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("booking", id).InTenant(tenancy.From(ctx)), eventstore.AnyVersion, e))
	livetest.Check(t, err)
}

func (f *sagasFixture) setState(t *testing.T, tenant string, state tenancy.State) {
	t.Helper()
	livetest.Exec(t, f.pool, `UPDATE daybook.tenants SET state = $2, since = clock_timestamp() WHERE name = $1`, tenant, string(state))
}

func (f *sagasFixture) awaitState(t *testing.T, key, state string) {
	t.Helper()
	livetest.Until(t, f.pool, key+" is "+state, `SELECT EXISTS (SELECT FROM daybook.sagas WHERE key = $1 AND state = $2)`, key, state)
}

func (f *sagasFixture) work(t *testing.T, tenant string) []string {
	return livetest.QueryColumn[string](t, f.pool, `SELECT daybook.tenant_saga_work($1)`, tenant)
}

// moveTo copies the rows of a tenant's sagas and schedules, twice.
func (f *sagasFixture) moveTo(t *testing.T, to *sagasFixture, tenant string) {
	f.setState(t, tenant, tenancy.Leaving)
	livetest.Exec(t, to.pool, `INSERT INTO daybook.tenants (name, state, secret) VALUES ($1, 'arriving', 'secret')`, tenant)
	rows := livetest.QueryValue[string](t, f.pool, `SELECT jsonb_agg(r)::text FROM daybook.export_tenant_sagas($1) r`, tenant)
	for range 2 {
		livetest.Exec(t, to.pool, `SELECT daybook.import_tenant_sagas($1, $2::text::jsonb)`, tenant, rows)
	}
	f.setState(t, tenant, tenancy.Left)
	to.setState(t, tenant, tenancy.Active)
}

// rowsWith counts the rows of sagas, timers and schedules that contain text.
func (f *sagasFixture) rowsWith(t *testing.T, text string) (n int) {
	for _, table := range tenantTables("internal/saga/store", "internal/worker/timers", "saga/schedule") {
		n += livetest.QueryValue[int](t, f.pool, `SELECT count(*)::int FROM daybook.`+table+` x WHERE strpos(x::text, $1) > 0`, text)
	}
	return n
}

func registerSagasBookings(f *sagasFixture) {
	call := func(name string) saga.Command[sagasBooking] {
		return saga.Call(func(ctx context.Context, b sagasBooking, in saga.Invocation) (struct{}, error) {
			f.record(ctx, name+" "+b.ID+b.Email, in.Key)
			return struct{}{}, nil
		}, nil)
	}
	byID := saga.KeyOf(func(e saga.Event[sagasConfirmed]) string { return e.Stream.ID })
	f.Sagas(saga.Define(saga.Process[sagasBooking]{
		Name: "book", Version: 1, Events: sagasEvents,
		Start: saga.StartOn(func(e saga.Event[sagasBooked]) sagasBooking {
			if e.Stream.ID == "poison" && e.Metadata.Tenant == "acme" {
				panic("poison")
			}
			return sagasBooking{e.Stream.ID, e.Payload.Guest, e.Payload.Email}
		}),
		Steps: []saga.Step[sagasBooking]{{
			Name: "charge", Do: call("charge"), Undo: call("refund"), Deadline: time.Hour,
			Succeeded: []saga.Answer[sagasBooking]{
				saga.OnKey(byID, func(b sagasBooking, _ saga.Event[sagasConfirmed]) sagasBooking { return b }),
				saga.On(func(b sagasBooking, _ saga.Event[sagasSettled]) sagasBooking { return b }),
			},
		}},
	}), saga.CallOn("greet", sagasEvents, func(ctx context.Context, e saga.Event[sagasBooked], in saga.Invocation) error {
		f.record(ctx, "greet "+e.Stream.ID, in.Key)
		return nil
	}))
}

func TestSagasSeparateTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	f := newSagasFixture(t, keyset, registerSagasBookings)
	acme, globex := apptest.AddTenant(t, f.App, "acme"), apptest.AddTenant(t, f.App, "globex")
	operator := admin.Operator{DB: f.pool, Actor: "test", Reason: "test"}

	t.Run("equal keys and event IDs", func(t *testing.T) {
		id := uuid.New()
		for _, ctx := range []context.Context{acme, globex} {
			f.add(ctx, t, "42", sagasBooked{"u1", "@" + tenancy.From(ctx)}, func(e *eventstore.EventData) { e.ID = id })
		}
		if f.await(t, "acme charge 42@acme", 1) == f.await(t, "globex charge 42@globex", 1) || f.await(t, "acme greet 42", 1) == f.await(t, "globex greet 42", 1) {
			t.Error("two tenants gave the provider the same idempotency key")
		}
		state := livetest.QueryValue[[]byte](t, f.pool, `SELECT data FROM daybook.sagas WHERE key = 'acme/42'`)
		if got := personal.Subjects(state); !slices.Equal(got, []string{"acme/u1"}) {
			t.Errorf("the state has the subjects %q, want acme/u1", got)
		}
		// globex names acme's command as the cause of its event.
		command := livetest.QueryValue[string](t, f.pool, `SELECT command::text FROM daybook.saga_commands WHERE key = 'acme/42'`)
		f.add(globex, t, "other", sagasSettled{}, func(e *eventstore.EventData) { e.Metadata.CausationID = command })
		f.add(globex, t, "42", sagasConfirmed{})
		f.awaitState(t, "globex/42", "completed")
		livetest.Check(t, apptest.WaitIdle(t, f.App))
		if a, g := f.work(t, "acme"), f.work(t, "globex"); len(a) != 1 || !strings.Contains(a[0], `"acme/42"`) || len(g) != 0 {
			t.Errorf("got the unfinished work %q and %q, want only acme/42", a, g)
		}
	})
	t.Run("admin", func(t *testing.T) {
		if e, err := admin.Explain(acme, f.pool, "book", "42"); err != nil || e.Key != "42" || e.State != "running" || len(e.Timers) != 1 {
			t.Errorf("got %+v, %v, want the running instance 42 with its deadline", e, err)
		}
		_, err := admin.Explain(globex, f.pool, "book", "acme/42")
		if missing, ok := errors.AsType[*admin.NoInstanceError](err); !ok || !slices.Equal(missing.Keys, []string{"42"}) {
			t.Errorf("got %v, want no instance, and only the tenant's own keys as hints", err)
		}
		_, err = admin.Explain(daybook.WithTenant(acme, "nobody"), f.pool, "book", "42")
		wantIs(t, err, eventstore.ErrUnknownTenant)
		_, err = admin.List(globex, f.pool, admin.Filter{Saga: "book", Tenant: "acme"})
		wantIs(t, err, eventstore.ErrInvalid)
		plan, err := operator.Pause(acme, admin.Of("book", "42"))
		livetest.Check(t, err)
		livetest.Until(t, f.pool, "the instance is paused", `SELECT paused_at IS NOT NULL FROM daybook.sagas WHERE key = 'acme/42'`)
		_, err = admin.ReadPlan(globex, f.pool, plan.ID)
		wantIs(t, err, admin.ErrNoPlan)
		for _, c := range []struct {
			ctx    context.Context
			filter admin.Filter
			want   string
		}{
			{t.Context(), admin.Filter{}, "[acme/42 globex/42]"}, {t.Context(), admin.Filter{Tenant: "globex"}, "[globex/42]"},
			{acme, admin.Filter{}, "[42]"}, {acme, admin.Filter{Stuck: true}, "[42]"}, {globex, admin.Filter{Stuck: true}, "[]"}, {acme, admin.Filter{State: "completed"}, "[]"},
		} {
			c.filter.Saga = "book"
			page, err := admin.List(c.ctx, f.pool, c.filter)
			var keys []string
			for _, s := range page.Sagas {
				keys = append(keys, s.Key)
			}
			if err != nil || fmt.Sprint(keys) != c.want {
				t.Errorf("%s as %q: got %v, %v, want %s", c.filter, tenancy.From(c.ctx), keys, err, c.want)
			}
		}
	})
	t.Run("poison event", func(t *testing.T) {
		f.add(acme, t, "poison", sagasBooked{Guest: "u1"})
		f.add(globex, t, "poison", sagasBooked{Guest: "u1"})
		f.add(globex, t, "poison", sagasConfirmed{})
		f.awaitState(t, "globex/poison", "completed")
		if e, err := admin.Explain(globex, f.pool, "book", "poison"); err != nil || len(e.Letters) > 0 {
			t.Errorf("got %+v, %v, want no dead letter", e.Letters, err)
		}
	})
	t.Run("suspension stops deadlines", func(t *testing.T) {
		ctx := apptest.AddTenant(t, f.App, "initech")
		f.add(ctx, t, "7", sagasBooked{Guest: "u1"})
		f.await(t, "initech charge 7", 1)
		f.setState(t, "initech", tenancy.Suspended)
		// Two hours pass.
		livetest.Exec(t, f.pool, `UPDATE daybook.tenants SET since = since - interval '2 hours' WHERE name = 'initech'`)
		livetest.Exec(t, f.pool, `UPDATE daybook.timers SET due_at = due_at - interval '2 hours', visible_at = visible_at - interval '2 hours',
set_at = set_at - interval '2 hours' WHERE tenant = 'initech'`)
		livetest.Until(t, f.pool, "the deadline is parked", `SELECT visible_at > now() + interval '100 years' FROM daybook.timers WHERE tenant = 'initech'`)
		e, err := admin.Explain(t.Context(), f.pool, "book", "initech/7", admin.At(time.Now().Add(2*time.Hour)))
		if err != nil || e.State != "running" || len(e.Problems) > 0 {
			t.Errorf("got %s with %+v, %v, want a running instance without problems", e.State, e.Problems, err)
		}
		livetest.Check(t, f.Tenants().Resume(ctx, "initech", "test", "test"))
		if !livetest.QueryValue[bool](t, f.pool, `SELECT visible_at = due_at AND due_at - now() BETWEEN '50 min' AND '1 hour' FROM daybook.timers WHERE tenant = 'initech'`) {
			t.Error("want the deadline to have its hour left")
		}
		f.setState(t, "initech", tenancy.Draining)
		livetest.Exec(t, f.pool, `UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE tenant = 'initech'`)
		f.awaitState(t, "initech/7", "compensated")
	})
	t.Run("purge", func(t *testing.T) {
		// The sagas read an event only after its tenant is gone.
		livetest.Exec(t, f.pool, `UPDATE daybook.consumers SET state = 'paused' WHERE consumer IN ('saga-book', 'saga-greet')`)
		livetest.Exec(t, f.pool, `UPDATE daybook.segments SET epoch = epoch + 1 WHERE consumer IN ('saga-book', 'saga-greet')`)
		f.add(acme, t, "late", sagasBooked{Guest: "u1"})
		others := f.rowsWith(t, "globex/42")
		f.setState(t, "acme", tenancy.Deleting)
		livetest.Exec(t, f.pool, `SELECT daybook.purge_tenant_sagas('acme')`)
		livetest.Exec(t, f.pool, `UPDATE daybook.consumers SET state = 'running' WHERE consumer IN ('saga-book', 'saga-greet')`)
		f.add(globex, t, "last", sagasBooked{Guest: "u1"})
		f.await(t, "globex charge last", 1)
		f.await(t, "globex greet last", 1)
		if gone, kept := f.rowsWith(t, "acme"), f.rowsWith(t, "globex/42"); gone != 0 || kept != others {
			t.Errorf("%d rows of acme and %d of globex remain, want 0 and %d", gone, kept, others)
		}
	})
}

// registerSagasOrders registers a saga with two local steps. The orders have their own partition keys.
func registerSagasOrders(f *sagasFixture) {
	orders := daybook.Aggregate(f.App, aggregate.Define("order", apptest.Order.Evolve, apptest.Events, aggregate.PartitionedBy(func(id string) string { return "cart-" + id })))
	daybook.Command(f.App, "order.place", orders, apptest.Place.Decide)
	daybook.Command(f.App, "order.pay", orders, apptest.Pay.Decide)
	daybook.Command(f.App, "order.ship", orders, apptest.Ship.Decide)
	f.Sagas(apptest.Checkout)
	f.Schedule(schedule.Job{Name: "tick", Cron: "* * * * * *", EveryTenant: true, Missed: schedule.All, Run: func(ctx context.Context, firing schedule.Firing) error {
		f.record(ctx, "tick", firing.Slot.Format(time.RFC3339))
		return nil
	}})
}

func TestSagasMoveWithTheirTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	from, to := newSagasFixture(t, "", registerSagasOrders), newSagasFixture(t, "", registerSagasOrders)
	acme, globex := apptest.AddTenant(t, from.App, "acme"), apptest.AddTenant(t, from.App, "globex")
	place := func(ctx context.Context, f *sagasFixture, id string) {
		t.Helper()
		_, err := f.Send(ctx, id, apptest.Place{Cents: 1})
		livetest.Check(t, err)
	}
	place(acme, from, "42")
	place(globex, from, "42")
	from.awaitState(t, "acme/42", "completed")
	from.awaitState(t, "globex/42", "completed")
	got := livetest.QueryColumn[string](t, from.pool, `SELECT concat_ws(' ', stream_id, partition_key, tenant) FROM daybook.events WHERE type = 'order.shipped' ORDER BY 1`)
	if want := []string{"order-acme/42 cart-acme/42 acme", "order-globex/42 cart-globex/42 globex"}; !slices.Equal(got, want) {
		t.Errorf("shipped %q, want %q", got, want)
	}

	from.await(t, "acme tick", 1)
	from.setState(t, "acme", tenancy.Draining)
	livetest.Until(t, from.pool, "the tick is parked", `SELECT visible_at > now() + interval '100 years' FROM daybook.timers WHERE name = 'tick/acme'`)
	livetest.Eventually(t, "the tenant has drained", func() bool { return len(from.work(t, "acme")) == 0 })
	from.moveTo(t, to, "acme")

	t.Run("each slot fires once", func(t *testing.T) {
		to.await(t, "acme tick", 2)
		slots := append(from.keys("acme tick"), to.keys("acme tick")...)
		first, _ := time.Parse(time.RFC3339, slots[0])
		for n, slot := range slots {
			if slot != first.Add(time.Duration(n)*time.Second).Format(time.RFC3339) {
				t.Fatalf("got the slots %q, want one for each second", slots)
			}
		}
	})
	t.Run("moved events start nothing", func(t *testing.T) {
		livetest.Exec(t, to.pool, `CREATE FUNCTION moved() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.flags := NEW.flags | (1 << 25); RETURN NEW; END $$;
CREATE TRIGGER moved BEFORE INSERT ON daybook.events FOR EACH ROW WHEN (NEW.stream_id = 'order-acme/old') EXECUTE FUNCTION moved()`)
		place(acme, to, "old")
		check := sagamanager.InstallConfig{RequireStart: true, DryRun: true}
		livetest.Check(t, sagamanager.Schema("").InstallWith(t.Context(), to.pool, check, apptest.CheckoutSaga("new", 1)))
		place(acme, to, "42")
		livetest.Until(t, to.pool, "the second run ends", `SELECT EXISTS (SELECT FROM daybook.sagas WHERE key = 'acme/42' AND run = 2 AND state = 'completed')`)
		if n := to.rowsWith(t, "acme/old"); n != 0 {
			t.Errorf("a moved event caused %d rows", n)
		}
	})
}

func TestSchedulesFollowTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	suspended := make(chan struct{})
	f := newSagasFixture(t, "", func(f *sagasFixture) {
		f.Schedule(schedule.Job{Name: "global", Cron: "* * * * * *", Missed: schedule.Once, Run: func(ctx context.Context, _ schedule.Firing) error {
			f.record(ctx, "global", "")
			return nil
		}}, schedule.Job{
			Name: "listed", Cron: "* * * * * *", Missed: schedule.Once, Attempts: 1,
			Tenants: func(context.Context) ([]string, error) { return []string{"acme", "elsewhere"}, nil },
			Run: func(ctx context.Context, firing schedule.Firing) error {
				if f.record(ctx, "listed", firing.Slot.String()); len(f.keys("acme listed")) > 1 {
					return nil
				}
				select {
				case <-suspended:
				case <-ctx.Done():
				}
				_, err := f.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("job", "acme/1"), eventstore.AnyVersion, eventstore.EventData{Type: "x"}))
				return err
			},
		})
	})
	apptest.AddTenant(t, f.App, "acme")
	slot := f.await(t, "acme listed", 1)
	f.setState(t, "acme", tenancy.Suspended)
	close(suspended)
	livetest.Until(t, f.pool, "the firing and the tick are parked", `SELECT count(*) = 2 FROM daybook.timers WHERE visible_at > now() + interval '100 years'`)
	livetest.Exec(t, f.pool, `UPDATE daybook.schedules SET next_slot = next_slot - interval '1 minute' WHERE tenant = 'acme'`)
	if s, err := schedule.Summarize(t.Context(), f.pool, schedule.OfTenant("acme")); err != nil || s.Schedules != 1 || s.Late+s.Failed > 0 {
		t.Errorf("got %+v, %v, want one schedule that is neither late nor failed", s, err)
	}
	if work := f.work(t, "acme"); len(work) != 1 {
		t.Errorf("got the unfinished work %q, want the open firing", work)
	}
	f.setState(t, "acme", tenancy.Active)
	if again := f.await(t, "acme listed", 2); again != slot {
		t.Errorf("slot %s fired after the suspension, want %s again", again, slot)
	}
	f.await(t, " global", 1)
	if n := f.rowsWith(t, "elsewhere"); n != 0 {
		t.Errorf("a tenant of another store has %d rows", n)
	}

	runner, err := scheduler.NewRunner(newDatabase(t), scheduler.Config{}, schedule.Job{
		Name: "each", Cron: "* * * * *", Missed: schedule.Once, EveryTenant: true, Run: func(context.Context, schedule.Firing) error { return nil },
	})
	livetest.Check(t, err)
	if err := runner.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "the store has no tenants") {
		t.Errorf("got %v, want EveryTenant to be refused without tenants", err)
	}
}
