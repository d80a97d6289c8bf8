//go:build unix

package failover

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	ordering "github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

// providerVariable makes the test binary a worker of the checkout. It holds the URL of the payment provider.
const providerVariable = "DAYBOOK_INTEGRATION_PROVIDER"

func runCheckoutWorker(urls, providerURL string) error {
	log := slog.New(slog.NewTextHandler(os.Stdout, nil))
	c, err := newCheckout(urls, providerURL, daybook.Config{Roles: []daybook.Role{daybook.Workers}, Lease: 2 * time.Second, Logger: log})
	if err != nil {
		return err
	}
	return c.Run(context.Background())
}

// gatesSQL makes a move wait at a gate for as long as the test holds the advisory lock of that name.
const gatesSQL = `
CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_advisory_xact_lock_shared(hashtext(TG_ARGV[0]));
  RETURN NULL;
END $$;
CREATE TRIGGER gate AFTER INSERT ON daybook.events FOR EACH ROW WHEN (NEW.tenant = 'nomad') EXECUTE FUNCTION gate('copy');
CREATE TRIGGER gate_left AFTER UPDATE ON daybook.tenants FOR EACH ROW WHEN (OLD.state = 'leaving' AND NEW.state = 'left') EXECUTE FUNCTION gate('left');
CREATE TRIGGER gate_open AFTER UPDATE ON daybook.tenants FOR EACH ROW WHEN (OLD.state = 'arriving' AND NEW.state = 'active') EXECUTE FUNCTION gate('open')`

// closeGate closes a gate. reach waits until a move stands at it.
func closeGate(t *testing.T, directory, pool *pgxpool.Pool, name string) (reach, open func()) {
	tx, err := pool.Begin(t.Context())
	check(t, err)
	open = func() { _ = tx.Rollback(context.Background()) } // the second call fails
	t.Cleanup(open)
	holder := livetest.QueryValue[int](t, tx, `SELECT pg_backend_pid() FROM pg_advisory_xact_lock(hashtext($1))`, name)
	return func() {
		awaitMove(t, directory, "the move reaches the gate "+name, func() bool {
			return livetest.QueryValue[bool](t, pool, `SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND $1::int = ANY (pg_blocking_pids(pid))`, holder)
		})
	}, open
}

// The checkout runs for two tenants on two PostgreSQL servers. One of them moves there and back while its customers order.
// Each move is requested once, and its worker is killed during the copy and during the pause.
func TestCheckoutMovesThereAndBackWithKills(t *testing.T) {
	t.Parallel()
	ctx, servers, cli := t.Context(), &cluster{t: t}, buildCLI(t)
	urls := "s1=" + servers.own(pgserver.Start(ctx, pgserver.Options{})).URL() + " s2=" + servers.own(pgserver.Start(ctx, pgserver.Options{})).URL()
	log := logOnFailure(t)
	c, payments := startCheckout(t, urls, log.Logger())
	for _, pool := range c.pools {
		livetest.Exec(t, pool, gatesSQL)
	}
	spawn := func() *livetest.Process {
		return livetest.Spawn(t, livetest.Child{
			Env: []string{moverVariable + "=" + urls, providerVariable + "=" + payments.url}, Input: func(io.WriteCloser) {},
			OnLine: func(line string) bool { _, _ = fmt.Fprintln(log, line); return true },
		})
	}
	worker := spawn()
	killAndOpen := func(open func()) {
		worker.Kill()
		worker.Wait()
		open()
		worker = spawn()
	}
	move := func(args ...string) (m placement.Move) {
		t.Helper()
		ctx, cancel := context.WithTimeout(ctx, 4*timeout) // --wait spans a check, a copy, a pause and a removal
		defer cancel()
		cmd := exec.CommandContext(ctx, cli, append([]string{"tenant", "move", "nomad", "-o", "json"}, args...)...)
		cmd.Env = []string{"DAYBOOK_SHARD_URLS=" + urls}
		cmd.Stderr = log
		out, err := cmd.Output()
		if err != nil || json.Unmarshal(out, &m) != nil {
			t.Fatalf("tenant move %q: %v\n%s", args, err, out)
		}
		return m
	}
	nomad := c.startCustomers(t, "nomad", 400*time.Millisecond)
	neighbour := c.startCustomers(t, "neighbour", time.Second)

	for _, leg := range []struct{ from, to, pauseGate, gateShard string }{{"s1", "s2", "left", "s1"}, {"s2", "s1", "open", "s1"}} {
		// These orders wait throughout the move: for a reviewer, for a timer with a charge to refund, and to repeat a call.
		reviewed, refunded, retried := "nomad.reviewed-"+leg.to, "nomad.refunded-"+leg.to, "nomad.retried-"+leg.to
		payments.refuse(retried, true)
		nomad.do(reviewed, ordering.Submit{Basket: cups(300_000)}.Decide)
		nomad.do(refunded, ordering.Submit{Basket: cups(900), Grace: time.Hour}.Decide)
		nomad.do(retried, ordering.Submit{Basket: cups(900)}.Decide)
		livetest.Until(t, c.pools[leg.from], "the order is paid", `SELECT count(*) > 0 FROM daybook.events WHERE stream_id = $1`, "payment-nomad/"+refunded)
		livetest.Eventually(t, "the provider has refused a call", func() bool { return payments.calls(retried) > 0 })

		reachCopy, openCopy := closeGate(t, c.pools["s1"], c.pools[leg.to], "copy")
		reachPause, openPause := closeGate(t, c.pools["s1"], c.pools[leg.gateShard], leg.pauseGate)
		move("--to", leg.to, "--reason", "test", "--no-wait")
		reachCopy()
		nomad.do("nomad.copying-"+leg.to, ordering.Submit{Basket: cups(900)}.Decide) // it is served during the copy
		nomad.want["nomad.copying-"+leg.to] = ordering.StatusConfirmed
		killAndOpen(openCopy)
		reachPause()
		neighbour.do("neighbour.paused-"+leg.to, ordering.Submit{Basket: cups(900)}.Decide)
		neighbour.want["neighbour.paused-"+leg.to] = ordering.StatusConfirmed
		killAndOpen(openPause)
		if m := move("--wait"); m.Result != placement.Moved || m.To != leg.to || m.Copied == 0 {
			t.Fatalf("got %+v, want the tenant on %s", m, leg.to)
		}
		if n := livetest.QueryValue[int](t, c.pools[leg.from], `SELECT count(*) FROM daybook.events WHERE stream_id LIKE '%-nomad/%' AND type NOT LIKE 'daybook%'`); n > 0 {
			t.Errorf("%s keeps %d events of the tenant", leg.from, n)
		}

		payments.refuse(retried, false)
		nomad.do(reviewed, ordering.Approve{Reviewer: "desk"}.Decide)
		nomad.do(refunded, ordering.RequestCancellation{}.Decide)
		nomad.want[reviewed] = ordering.StatusConfirmed
		nomad.want[refunded] = ordering.StatusCancelled
		nomad.want[retried] = ordering.StatusConfirmed
		nomad.advance(2)
	}

	nomad.stop()
	neighbour.stop()
	nomad.wantExactAudit(payments)
	neighbour.wantExactAudit(payments)
	payments.wantOneKeyPerCall(t)
	if nomad.refused.Load() == 0 || neighbour.refused.Load() > 0 {
		t.Errorf("%d calls of the moving tenant were refused, and %d of its neighbour: want some and none", nomad.refused.Load(), neighbour.refused.Load())
	}
}

func cups(cents int64) ordering.Basket {
	return ordering.Basket{Account: "ann", Card: "visa", Country: "DE", Lines: []ordering.Line{{SKU: "cup", Quantity: 1, Cents: cents}}}
}

// stockFor returns enough stock for the orders, and for those of [cups].
func stockFor(orders []basket.Order) map[string]int64 {
	stock := basket.Stock(orders)
	stock["cup"] += 100
	return stock
}
