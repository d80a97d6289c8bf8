package tenants

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

var modelSeed = flag.Uint64("model.seed", 1, "the seed of TestTenantsEndAsIfAlone")

// Each tenant runs a random script twice: beside the others, and alone in a store without tenants. All scripts draw
// from the same few IDs, keys and subjects. Every answer and the final state must be equal in both runs.
func TestTenantsEndAsIfAlone(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	t.Logf("seed %d", *modelSeed)
	shared := newModelApp(t, true)
	var runs []*modelRun
	for i, name := range []string{"a", "a-1", "a.1"} { // names that sort between each other's keys
		random := func() *rand.Rand { return rand.New(rand.NewPCG(*modelSeed, uint64(i))) }
		apptest.AddTenant(t, shared.App, name)
		runs = append(runs, &modelRun{t: t, app: newModelApp(t, false), random: random()}, &modelRun{t: t, app: shared, tenant: name, random: random()})
	}
	for _, phase := range []func(*modelRun){(*modelRun).play, (*modelRun).settle, (*modelRun).fireTimers, (*modelRun).observe} {
		var wg sync.WaitGroup
		for _, r := range runs {
			wg.Go(func() { phase(r) })
		}
		wg.Wait()
	}
	for i := 0; i < len(runs); i += 2 {
		if diff := cmp.Diff(runs[i].seen, runs[i+1].seen); diff != "" {
			t.Errorf("tenant %s (-alone +shared):\n%s", runs[i+1].tenant, diff)
		}
	}
	deletionVerify(t, shared.App)
}

// modelRun is one run of a tenant's script.
type modelRun struct {
	t      *testing.T
	app    *modelApp
	tenant string // empty in a store without tenants
	random *rand.Rand
	now    time.Time // the event time of the readings
	seen   []string
}

var modelNames = []string{"1", "2", "a/1", "a-1/1", "1-2"}

func (r *modelRun) name() string { return modelNames[r.random.IntN(len(modelNames))] }

// see records an answer. Only the errors that a script provokes are allowed.
func (r *modelRun) see(action string, err error, values ...any) {
	for _, known := range []error{nil, eventstore.ErrReusedKey, eventstore.ErrTaken, eventstore.ErrStreamClosed, privacy.ErrForgotten, projection.ErrNotFound} {
		if errors.Is(err, known) {
			r.seen = append(r.seen, fmt.Sprintf("%s: %v, %v", action, values, known))
			return
		}
	}
	r.t.Errorf("tenant %q: %s: %v", r.tenant, action, err)
}

func (r *modelRun) play() {
	ctx, steps := tenancy.With(r.t.Context(), r.tenant), max(testscale.N(800), 80)
	r.now = meterStart.AddDate(0, 0, r.random.IntN(3))
	for _, id := range modelNames {
		reply, err := r.app.Send(ctx, id, deletionJoin{User: id, Email: r.name()})
		r.see("join", errors.Join(err, projection.NewWaiter(r.app.pool, projection.WaiterConfig{}).WaitFor(ctx, reply.Token, modelEmails)))
	}
	for i := range steps {
		switch i {
		case steps / 2:
			_, err := r.app.Forget(ctx, r.name(), "test", "test")
			r.see("forget", err)
			r.seeRows("SELECT tenant, (subject, email) FROM readmodels.emails WHERE email = '' GROUP BY 1, 2")
		case steps * 3 / 4:
			_, err := r.app.DeleteStream(ctx, deletionType.Stream(r.name()), "test", "test")
			r.see("delete", err)
		}
		r.step()
	}
}

func (r *modelRun) step() {
	app, ctx := r.app, tenancy.With(r.t.Context(), r.tenant)
	id, other, key := r.name(), r.name(), fmt.Sprint("k", r.random.IntN(30))
	r.now = r.now.Add(time.Minute)
	reading := meterRead{At: r.now.Add(-time.Duration(r.random.IntN(15)) * time.Minute), N: 1 + r.random.IntN(1000)}
	if r.random.IntN(10) == 0 {
		reading.At = reading.At.AddDate(500, 0, 0)
	}
	send := func(command any, opts ...bus.SendOption) projection.ReadOption {
		reply, err := app.Send(ctx, id, command, opts...)
		r.see(fmt.Sprintf("send %T", command), err, reply.Stream, reply.Version, reply.Repeated)
		return projection.AtLeast(reply.Token)
	}
	switch r.random.IntN(8) {
	case 0:
		send(deletionJoin{User: other, Email: r.name()}, bus.WithKey(key), bus.InScope(r.name()))
		row, err := modelMembers.Get(ctx, app.pool, id)
		r.see("inline view", err, row)
	case 1:
		member, err := app.members.Load(ctx, id)
		r.see("load", err, member.State, member.Version)
	case 2:
		sold, show := 0, r.name()
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) (err error) {
			sold, err = seatsSold.Read(w, show)
			return errors.Join(err, app.tickets.In(w, key).Decide(func(int) ([]seatTaken, error) { return []seatTaken{{other, show}}, nil }))
		})
		r.see("sell", err, sold)
	case 3:
		send(apptest.Place{Cents: 1 + r.random.Int64N(2)}, bus.WithKey("order "+id))
	case 4:
		operation, err := app.Enqueue(ctx, id, reading, bus.WithKey(key), bus.InScope("queue"))
		var last bus.Operation
		if err == nil {
			for last, err = range app.Queue().Watch(ctx, "queue", operation) {
			}
		}
		r.see("enqueue", err, last.State, last.Stream, last.Version)
	case 5:
		rollback := []error{nil, projection.ErrNotFound}[r.random.IntN(2)]
		r.see("transaction", pgx.BeginFunc(ctx, app.pool, func(tx pgx.Tx) error {
			_, err := app.WithTx(tx).Send(ctx, id, reading)
			r.see("send in a transaction", err)
			return rollback
		}))
	case 6:
		total, err := meterTotals(1).Get(ctx, app.pool, id, send(reading), projection.Within(livetest.Timeout))
		r.see("view", err, total)
	case 7:
		for total, err := range meterTotals(1).Watch(ctx, app.pool, id, send(reading), projection.Within(livetest.Timeout)) {
			r.see("watch", err, total)
			break
		}
	}
}

func (r *modelRun) settle() { r.see("idle", apptest.WaitIdle(r.t, r.app.App)) }

func (r *modelRun) fireTimers() {
	r.app.ahead.Store(int64(2 * time.Hour))
	r.settle()
}

func (r *modelRun) observe() {
	app, ctx := r.app, tenancy.With(r.t.Context(), r.tenant)
	for _, name := range modelNames {
		owner, _, err := seatKey.Owner(ctx, app.Store(), name)
		r.see("owner", err, owner)
		member, err := app.members.Load(ctx, name)
		r.see("load", err, member.State)
	}
	orders, err := apptest.OrderStatus.Find(ctx, app.pool, projection.Query{})
	r.see("orders", err, orders.Rows)
	windows, _, err := app.usage.Find(ctx, app.pool, projection.Query{Limit: 1000})
	r.see("windows", err, windows)
	r.seeRows("SELECT tenant, note FROM effects")
	r.seeRows("SELECT tenant, (subject, email) FROM readmodels.emails")
	r.seeRows("SELECT tenant, (category, aggregate_id, version, type, payload) FROM readmodels.history WHERE type <> 'daybook.deletion'")
	r.seeRows("SELECT to_jsonb(l) ->> 'tenant', (key, at, reason) FROM readmodels.usage_late l")
}

// seeRows records the second column of the rows whose first column is the tenant.
func (r *modelRun) seeRows(query string) {
	rows, _ := livetest.AllTenants(r.app.pool).Query(r.t.Context(), "SELECT value::text FROM ("+query+") x(tenant, value) WHERE coalesce(tenant, '') = $1 ORDER BY 1", r.tenant)
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	r.see(query, err)
	r.seen = append(r.seen, values...)
}
