package laws

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// redriveProgram has a reactor whose commands fail for good, and a view whose fold fails, until both are repaired.
type redriveProgram struct {
	Events  []int // the number of events of each stream; each stream has a target of its own
	Tenants bool
	// ClockOffset is the distance of the App's clock from that of the database.
	ClockOffset time.Duration
	BatchSize   int
	// EarlyRedrives is the number of redrives before the repair.
	EarlyRedrives int
}

// One redrive retries a dead letter and all that waits behind it, once and in order.
func TestRedriveRetriesAllThatWaits(t *testing.T) {
	testscale.Long(t)
	check(t, 60, func(rt *rapid.T) {
		p := redriveProgram{
			Events:        rapid.SliceOfN(rapid.IntRange(1, 8), 1, 3).Draw(rt, "events"),
			Tenants:       rapid.Bool().Draw(rt, "tenants"),
			ClockOffset:   rapid.SampledFrom([]time.Duration{0, -time.Hour, time.Hour}).Draw(rt, "clock offset"),
			BatchSize:     rapid.SampledFrom([]int{0, 1, 3}).Draw(rt, "batch size"),
			EarlyRedrives: rapid.IntRange(0, 2).Draw(rt, "early redrives"),
		}
		if !t.Run("program", p.run) {
			rt.Fatalf("the law fails for %+v", p)
		}
	})
}

func TestRedriveSendsFiveFailedCommandsOfAReactor(t *testing.T) {
	t.Parallel()
	redriveProgram{Events: []int{5}, Tenants: true, ClockOffset: -time.Hour, EarlyRedrives: 1}.run(t)
}

type (
	redriveNote   struct{ N int }
	redriveNoted  struct{ N int }
	redriveNotify struct{ N int }
	redriveRow    struct{ Seen []int }
)

// redriveApp runs a program, and records the calls of its handler.
type redriveApp struct {
	*daybook.App
	view     projection.View[string, redriveRow]
	repaired atomic.Bool

	mu    sync.Mutex
	calls map[string][]int // by target
}

func (a *redriveApp) register() {
	events := eventstore.NewCatalog(eventstore.TypeOf[redriveNoted]("list.noted"))
	lists := daybook.Aggregate(a.App, aggregate.Define("list", func(n int, _ redriveNoted) int { return n + 1 }, events))
	daybook.Command(a.App, "note", lists, func(c redriveNote, _ int) ([]redriveNoted, error) { return []redriveNoted{redriveNoted(c)}, nil })
	daybook.Handle(a.App, "notify", func(_ context.Context, target string, c redriveNotify) (bus.Reply, error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.calls[target] = append(a.calls[target], c.N)
		if !a.repaired.Load() {
			return bus.Reply{}, bus.Permanent(errors.New("the handler is broken"))
		}
		return bus.Reply{}, nil
	}, bus.WithoutKey())
	a.Sagas(saga.NewReactor("notifier", events,
		saga.When(func(e saga.Event[redriveNoted]) (string, redriveNotify) { return e.Stream.ID, redriveNotify(e.Payload) })))
	a.view = projection.View[string, redriveRow]{Name: "notes", Version: 1, Events: events, Folds: []projection.Fold[string, redriveRow]{
		projection.On(func(e projection.Event[redriveNoted]) string { return e.Stream.ID }, func(r redriveRow, e projection.Event[redriveNoted]) redriveRow {
			if !a.repaired.Load() {
				panic("the fold is broken")
			}
			return redriveRow{append(slices.Clone(r.Seen), e.Payload.N)}
		}),
	}}
	a.Project(a.view)
}

// takeCalls waits for n calls of the handler, and returns all since the previous time.
func (a *redriveApp) takeCalls(t *testing.T, n int) (calls map[string][]int) {
	t.Helper()
	livetest.Eventually(t, strconv.Itoa(n)+" calls of the handler", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(slices.Concat(slices.Collect(maps.Values(a.calls))...)) >= n {
			calls, a.calls = a.calls, map[string][]int{}
		}
		return calls != nil
	})
	return calls
}

func (p redriveProgram) run(t *testing.T) {
	ctx, pool := t.Context(), pgtest.New(t, pgtest.WithShortCaches())
	cfg := daybook.Config{Tenants: p.Tenants, Logger: slog.New(slog.DiscardHandler)}
	cfg.Projections.Attempts, cfg.Projections.BatchSize, cfg.Sagas.BatchSize = 1, p.BatchSize, p.BatchSize
	if p.ClockOffset != 0 {
		cfg.Clock = func() time.Time { return time.Now().Add(p.ClockOffset) }
	}
	a := &redriveApp{App: daybook.New(pool, cfg), calls: map[string][]int{}}
	a.register()
	apptest.Start(t, a.App)
	if p.Tenants {
		ctx = apptest.AddTenant(t, a.App, "acme")
	}
	want, total := map[string][]int{}, 0
	for i, count := range p.Events {
		for n := range count {
			id := strconv.Itoa(i)
			_, err := a.Send(ctx, id, redriveNote{n})
			livetest.Check(t, err)
			want[id], total = append(want[id], n), total+1
		}
	}
	wantOneRound := func(after string) {
		t.Helper()
		if got := a.takeCalls(t, total); !maps.EqualFunc(got, want, slices.Equal) {
			t.Fatalf("after %s, the handler got %v, want %v", after, got, want)
		}
	}
	wantOneRound("the events")

	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	for round := range p.EarlyRedrives + 1 {
		livetest.Until(t, pool, "each key has a dead letter, and the rest waits behind it", `
SELECT count(*) = 2 * $1 AND coalesce(sum(queued + 1), 0) = 2 * $2 AND NOT EXISTS (SELECT FROM daybook.redrives WHERE state = 'running')
  FROM daybook.parked WHERE state = 'parked'`, len(p.Events), total)
		a.repaired.Store(round == p.EarlyRedrives)
		for _, consumer := range []string{"saga-notifier-replies", "notes"} {
			_, err := letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: consumer}), deadletter.Options{Actor: "ann", MaxFailures: -1})
			livetest.Check(t, err)
		}
		wantOneRound("redrive " + strconv.Itoa(round+1))
	}

	livetest.Until(t, pool, "no key is blocked", "SELECT NOT EXISTS (SELECT FROM daybook.parked)")
	livetest.Check(t, apptest.WaitIdle(t, a.App))
	if extra := a.takeCalls(t, 0); len(extra) > 0 {
		t.Errorf("the handler got the further calls %v", extra)
	}
	for id, numbers := range want {
		if row, err := a.view.Get(ctx, pool, id); err != nil || !slices.Equal(row.Seen, numbers) {
			t.Errorf("row %s has %v (error %v), want %v", id, row.Seen, err, numbers)
		}
	}
}
