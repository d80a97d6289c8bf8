package choices_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

const (
	callers = 32
	// hotAccount is the last account. With tenants, even and odd accounts belong to different ones.
	hotAccount = 2 * callers
	// funds is each opening balance. Only the transfers that are meant to be refused exceed it.
	funds = 1_000_000
	// loneCommands is the number of commands in a round of the lone caller.
	loneCommands = 4
)

// phase is a part of the workload that has its own counts.
type phase struct {
	name       string
	run        func(*workload) // one round
	commands   float64         // of a round
	maxCommits float64         // per command, whatever the default's
	needs      speedups        // without one of them, only the results are checked
}

var phases = []phase{
	{"spread transfers", (*workload).spread, callers, 0.6, speedups{ability.SharedCommits, ability.Cache}},
	{"hot transfers", (*workload).hot, callers, 0.6, speedups{ability.SharedCommits, ability.Cache}},
	{"lone caller", (*workload).lone, loneCommands, 1, speedups{ability.SharedCommits, ability.Cache}},
	{"saga", (*workload).saga, 1 + payees, 0.6, speedups{ability.LocalSteps}},
	{"another App", (*workload).elsewhere, loneCommands, 1, nil},
}

// workload sends commands to a bank, and keeps the model of their results.
type workload struct {
	*bank
	t       *testing.T
	stop    func()
	other   *daybook.App  // does not run, and is not counted
	admin   *pgxpool.Pool // not counted
	pool    *pgxpool.Pool
	api     *commandhttp.API
	meter   *meter
	log     speedupLog
	random  *rand.Rand
	tenants [2]context.Context

	model     [hotAccount + 1]account
	deposits  int64 // their sum
	payrolls  int
	beforePay int64 // the sum of the balances that the payees had before each payroll
}

// startWorkload opens the accounts with one App, and starts another for the workload.
func startWorkload(t *testing.T, p program) *workload {
	w := &workload{t: t, admin: pgtest.New(t), meter: newMeter(), random: rand.New(rand.NewPCG(*seed, 0))}
	cfg := w.admin.Config()
	if p.poolHook {
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	}
	uncounted := livetest.Connect(t, cfg.Copy())
	w.meter.attach(cfg.ConnConfig)
	w.pool = livetest.Connect(t, cfg)
	p.Logger = slog.New(slog.NewJSONHandler(&w.log, nil))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the App logged:\n%s", &w.log)
		}
	})
	w.other = newBank(uncounted, p).app
	t.Cleanup(w.other.Close)
	w.openAccounts(p)
	for range p.addedPartitions {
		livetest.Exec(t, w.admin, addPartitionSQL)
	}
	livetest.Exec(t, w.admin, "SELECT daybook.ensure_ranges(2)")
	// A slow machine would exceed the default budget. Setting one turns local steps on, so the first App has none.
	if !names(w.log.list(), ability.LocalSteps) {
		p.Sagas.LocalBudget = livetest.Timeout
	}
	p.Lease = time.Hour // a lease that expires on a slow machine would make the relay publish twice
	w.bank = newBank(w.pool, p)
	t.Cleanup(w.app.Close)
	var err error
	w.api, err = commandhttp.New(commandhttp.Config{Bus: w.app.Bus(), Time: livetest.Timeout, Caller: func(r *http.Request) (commandhttp.Caller, error) {
		return commandhttp.Caller{Tenant: eventstore.MetadataFrom(r.Context()).Tenant}, nil
	}})
	livetest.Check(t, err)
	t.Cleanup(w.api.Close)
	w.stop = livetest.Start(t, func(ctx context.Context) error { return w.app.Run(ctx) })
	livetest.Check(t, apptest.WaitIdle(t, w.app))
	if w.meter.read()[plans] == 0 {
		t.Fatal("the server reports no plans")
	}
	return w
}

// addPartitionSQL adds a small table partition, and continues the log at its end.
const addPartitionSQL = `
DO $$
DECLARE
  top bigint := (SELECT max(next_position) FROM daybook.ranges);
BEGIN
  CALL daybook.add_range(top, top + 100);
  PERFORM setval('daybook.log_position', top + 99);
END $$`

func (w *workload) openAccounts(p program) {
	app := w.other
	livetest.Check(w.t, app.Migrate(w.t.Context()))
	for i := range w.tenants {
		w.tenants[i] = w.t.Context()
		if p.Tenants {
			w.tenants[i] = apptest.AddTenant(w.t, app, fmt.Sprint("tenant", i))
		}
	}
	for n := range w.model {
		if p.imports == nil || n == hotAccount {
			_, err := app.Send(w.tenantOf(n), idOf(n), deposit{funds})
			livetest.Check(w.t, err)
		}
		w.credit(n, funds)
	}
	if p.imports != nil {
		w.importAccounts(*p.imports)
	}
}

// importAccounts opens all accounts but the hot one, which a command has reached first.
func (w *workload) importAccounts(opts daybook.ImportOptions) {
	result, err := w.other.Import(w.t.Context(), func(yield func(eventstore.Event[any], error) bool) {
		for n := range w.model {
			stream := eventstore.NewStreamID("account", idOf(n))
			if !yield(eventstore.Event[any]{Stream: stream, Version: 1, Payload: deposited{funds}, Metadata: eventstore.MetadataFrom(w.tenantOf(n))}, nil) {
				return
			}
		}
	}, opts)
	if err != nil || result.Imported != hotAccount || len(result.LeftOut) != 1 {
		w.t.Fatalf("import: %+v, %v", result, err)
	}
}

func idOf(account int) string { return strconv.Itoa(account) }

func (w *workload) tenantOf(account int) context.Context { return w.tenants[account%2] }

// count runs a round, and returns its counts per command.
func (w *workload) count(p phase) counts {
	before := livetest.QueryValue[int64](w.t, w.admin, "SELECT max(position) FROM daybook.events")
	w.meter.reset()
	p.run(w)
	got := w.meter.read()
	got[commits] = livetest.QueryValue[float64](w.t, w.admin, "SELECT count(DISTINCT xmin::text) FROM daybook.events WHERE position > $1", before)
	for kind := range got {
		got[kind] /= p.commands
	}
	return got
}

// request is a transfer between two accounts of one tenant.
type request struct {
	from, to int
	cents    int64
	key      string // may be empty
}

func (w *workload) newRequest(from, to int) request {
	r := request{from: from, to: to, cents: 1 + w.random.Int64N(100)}
	if key := w.newKey(); w.keys {
		r.key = key
	}
	return r
}

func (w *workload) newKey() string { return strconv.FormatUint(w.random.Uint64(), 36) }

func (w *workload) send(r request) (bus.Reply, error) {
	ctx, cancel := context.WithTimeout(w.tenantOf(r.from), livetest.Timeout)
	defer cancel()
	command := transfer{To: idOf(r.to), Cents: r.cents}
	if w.routed {
		return w.sendRouted(ctx, r, command)
	}
	var options []bus.SendOption
	if r.key != "" {
		options = append(options, bus.WithKey(r.key))
	}
	return w.app.Send(ctx, idOf(r.from), command, options...)
}

// sendRouted sends the command from an HTTP handler, whose request has the key.
func (w *workload) sendRouted(ctx context.Context, r request, command transfer) (reply bus.Reply, err error) {
	call := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil)
	if r.key != "" {
		call.Header.Set(commandhttp.KeyHeader, r.key)
	}
	w.api.Middleware(commandhttp.Routes{
		SQLReads: commandhttp.NoSQL,
		Key:      commandhttp.KeyOptional, WriteProblem: func(_ http.ResponseWriter, _ *http.Request, p *commandhttp.Problem) { err = p },
	})(http.HandlerFunc(func(_ http.ResponseWriter, call *http.Request) {
		reply, err = w.app.Send(call.Context(), idOf(r.from), command)
	})).ServeHTTP(httptest.NewRecorder(), call)
	return reply, err
}

// settle applies r to the model, and compares the App's result with the model's.
func (w *workload) settle(r request, result error) {
	w.t.Helper()
	if balance := w.model[r.from].Cents; balance < r.cents {
		if !errors.Is(result, errFunds) {
			w.t.Fatalf("%+v with a balance of %d: got %v, want a refusal", r, balance, result)
		}
		return
	}
	if result != nil {
		w.t.Fatalf("%+v: %v", r, result)
	}
	w.model[r.from].Cents -= r.cents
	w.model[r.from].Entries++
	w.model[r.from].Last = debitEntry
	w.model[r.from].Tags = [2]string{"open", debitEntry}
	w.credit(r.to, r.cents)
}

func (w *workload) credit(account int, cents int64) {
	w.model[account].Cents += cents
	w.model[account].Entries++
	w.model[account].Last = creditEntry
	w.model[account].Tags = [2]string{"open", creditEntry}
	w.deposits += cents
}

func (w *workload) spread() {
	w.transferAtOnce(func(caller int) request { return w.newRequest(caller, callers+caller) })
}

func (w *workload) hot() {
	w.transferAtOnce(func(caller int) request { return w.newRequest(2*caller, hotAccount) })
}

// transferAtOnce sends a burst, of which one transfer is refused.
func (w *workload) transferAtOnce(requestOf func(caller int) request) {
	var requests []request
	for _, caller := range w.random.Perm(callers) {
		requests = append(requests, requestOf(caller))
	}
	requests[w.random.IntN(callers)].cents = 1000 * funds
	w.burst(requests)
}

// lone sends one transfer after another, and reads each with its token.
func (w *workload) lone() {
	for from := range loneCommands {
		r := w.newRequest(from, callers+from)
		reply, err := w.send(r)
		w.settle(r, err)
		w.wantRow(from, projection.AtLeast(reply.Token), projection.Within(livetest.Timeout))
	}
}

// elsewhere sends commands through the other App, and reads each with its token. The workers must then read the log.
func (w *workload) elsewhere() {
	store, err := w.app.Open(w.t.Context())
	livetest.Check(w.t, err)
	for account := range loneCommands {
		cents := 1 + w.random.Int64N(100)
		reply, err := w.other.Send(w.tenantOf(account), idOf(account), deposit{cents})
		livetest.Check(w.t, err)
		store.Wake() // an App that does not run sends no notification
		w.credit(account, cents)
		if w.results && reply.Result != w.model[account] {
			w.t.Fatalf("a deposit to account %d returns %+v, want %+v", account, reply.Result, w.model[account])
		}
		w.wantRow(account, projection.AtLeast(reply.Token), projection.Within(livetest.Timeout))
	}
}

func (w *workload) wantRow(n int, options ...projection.ReadOption) {
	w.t.Helper()
	if got, err := w.balances.Get(w.tenantOf(n), w.pool, idOf(n), options...); err != nil || got != w.model[n] {
		w.t.Fatalf("the view has %+v for account %d, want %+v; error %v", got, n, w.model[n], err)
	}
}

// saga orders a payroll, and waits until it is paid.
func (w *workload) saga() {
	order := payroll{Cents: 1 + w.random.Int64N(100)}
	for _, n := range w.random.Perm(callers)[:payees] {
		order.Payees = append(order.Payees, idOf(2*n))
		w.beforePay += w.model[2*n].Cents
		w.credit(2*n, order.Cents)
	}
	w.payrolls++
	id := strconv.Itoa(w.payrolls)
	if w.newIDs {
		id = ""
	}
	_, err := w.app.Send(w.tenants[0], id, order)
	livetest.Check(w.t, err)
	livetest.Until(w.t, w.admin, "the saga is complete", "SELECT count(*) = $1 FROM daybook.sagas WHERE state = 'completed'", w.payrolls)
}

// contend lets callers compete for the money of the hot account, which suffices for half of them. Each transfer is sent
// twice at once with one key, and each accepted one again afterwards.
func (w *workload) contend() {
	const transfers = callers / 2
	var requests [transfers]request
	var results [transfers][2]error
	var running sync.WaitGroup
	for i := range requests {
		requests[i] = request{from: hotAccount, to: 2 * i, cents: w.model[hotAccount].Cents / (transfers / 2), key: w.newKey()}
		for turn := range results[i] {
			running.Go(func() { _, results[i][turn] = w.send(requests[i]) })
		}
	}
	running.Wait()
	// The balance only falls, so the accepted transfers came first.
	for i, r := range requests {
		if results[i][0] == nil {
			_, again := w.send(r)
			w.settle(r, errors.Join(results[i][1], again))
		}
	}
	for i, r := range requests {
		if results[i][0] != nil {
			w.settle(r, results[i][0])
			w.settle(r, results[i][1])
		}
	}
}

// audit compares the aggregates, the read models, the log and the broker with the model.
func (w *workload) audit() {
	t := w.t
	livetest.Check(t, apptest.WaitIdle(t, w.app))
	approvals := map[saga.EarlierAnswers]int{saga.CountEarlier: 1, saga.IgnoreEarlier: 2}[w.earlier]
	events := w.payrolls * (1 + approvals)
	for n, want := range w.model {
		w.wantRow(n)
		if got, err := w.load(w.tenantOf(n), idOf(n)); err != nil || got != want {
			t.Errorf("account %d has the state %+v, want %+v; error %v", n, got, want, err)
		}
		if w.target != nil {
			if got := w.target.Rows(eventstore.MetadataFrom(w.tenantOf(n)).Tenant)[idOf(n)]; got != want {
				t.Errorf("the mirror has %+v for account %d, want %+v", got, n, want)
			}
		}
		events += int(want.Entries)
	}
	if got := livetest.QueryValue[int](t, w.admin, "SELECT count(*) FROM daybook.events WHERE type ~ '^(account|payroll|approval)'"); got != events {
		t.Errorf("the log has %d events, want %d", got, events)
	}
	if w.inlineHandler {
		if got := livetest.QueryValue[int64](t, w.admin, "SELECT sum(cents) FROM readmodels.receipts"); got != w.deposits {
			t.Errorf("the inline handler has seen deposits of %d cents, want %d", got, w.deposits)
		}
	}
	if w.stateView {
		w.auditSearch(projection.Query{Search: "entry cred"})
		w.auditSearch(projection.Query{Where: map[string]any{"tags": projection.Contains(creditEntry)}})
	}
	if w.frozenWindow {
		const missing = "SELECT count(*) - (SELECT sum(value)::bigint FROM readmodels.payrolls_per_day) FROM daybook.events WHERE type = $1"
		if n := livetest.QueryValue[int64](t, w.admin, missing, "payroll.ordered"); n != 0 {
			t.Errorf("the windows lack %d payrolls", n)
		}
	}
	if w.pastLoads {
		if got := livetest.QueryValue[int64](t, w.admin, "SELECT sum(cents) FROM readmodels.payslips"); got != w.beforePay {
			t.Errorf("the handler has loaded balances of %d cents, want %d", got, w.beforePay)
		}
	}
	if w.snapshots {
		livetest.Check(t, w.flush(t.Context()))
		if !livetest.QueryValue[bool](t, w.admin, "SELECT count(*) > 0 FROM daybook.stream_snapshots") {
			t.Error("no snapshot is stored")
		}
	}
	if w.secondBroker != nil {
		w.secondBroker.Want(t, map[string]int{"audit": events})
	}
	if w.broker != nil {
		w.broker.Want(t, map[string]int{topic: events})
	}
}

// auditSearch checks that q finds the first tenant's accounts whose last entry is a credit.
func (w *workload) auditSearch(q projection.Query) {
	want := map[string]account{}
	for n, a := range w.model {
		if a.Last == creditEntry && w.tenantOf(n) == w.tenants[0] {
			want[idOf(n)] = a
		}
	}
	page, err := w.balances.Find(w.tenants[0], w.pool, q)
	livetest.Check(w.t, err)
	got := map[string]account{}
	for _, row := range page.Rows {
		got[row.Key] = row.State
	}
	if !maps.Equal(got, want) {
		w.t.Errorf("the search finds %v, want %v", got, want)
	}
}
