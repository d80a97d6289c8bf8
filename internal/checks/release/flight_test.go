package release_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// Both tenants of the program market get the same work. acme falls behind, and globex moves from east to west.
var marketTenants = []string{"acme", "globex"}

// The results of each tenant.
const (
	wantMarketCalls = `TENANT/charging.charge: 1 2
TENANT/leaving.charge: 1
TENANT/packing.pack.milk: 1
TENANT/packing.pack.tea: 1
TENANT/packing.ship: 1
TENANT/paid.charge: 1 2
TENANT/paused: 1 2 3 4
TENANT/retry: 1 2 3 4
TENANT/undoing.pack.milk: 1
TENANT/undoing.pack.tea: 1
TENANT/undoing.unpack.milk: 1
TENANT/undoing.unpack.tea: 1
TENANT/waiting.pack.milk: 1
TENANT/waiting.pack.tea: 1
TENANT/waiting.ship: 1
TENANT/withdrawn.pack.milk: 1
TENANT/withdrawn.pack.tea: 1
TENANT/withdrawn.unpack.milk: 1
TENANT/withdrawn.unpack.tea: 1
`
	wantMarketShard = `basket TENANT/packing: completed
basket TENANT/undoing: compensated
basket TENANT/waiting: completed
basket TENANT/withdrawn: compensated
sales TENANT: 1 2 3 4 5 6 7 8
stock TENANT milk: 2 held, 6 changes
stock TENANT tea: 2 held, 6 changes
subscription TENANT/charging: completed
subscription TENANT/leaving: compensated
subscription TENANT/paid: completed`
)

const (
	// marketShardSQL describes the sagas and read models of a shard, and any work that is left.
	marketShardSQL = `
SELECT string_agg(line, E'\n' ORDER BY line COLLATE "C") FROM (
  SELECT format('%s %s: %s%s', saga, key, state, stuck) FROM daybook.sagas
  UNION ALL SELECT format('sales %s: %s', tenant, string_agg(n::text, ' ' ORDER BY n)) FROM readmodels.sales GROUP BY tenant
  UNION ALL SELECT format('stock %s %s: %s held, %s changes', tenant, key, held, changes) FROM readmodels.stock
  UNION ALL SELECT 'blocked ' || sequence FROM daybook.parked
  UNION ALL SELECT 'queued ' || type FROM daybook.queued_commands
  UNION ALL SELECT 'failed ' || type FROM daybook.failed_commands) t (line)`
	backlogSQL = "SELECT EXISTS (SELECT FROM daybook.parked WHERE consumer = 'sales' AND last_partition IS NOT NULL)"
	pausedSQL  = "SELECT NOT EXISTS (SELECT FROM calls WHERE target LIKE '%/paused' AND outcome = 'ok')"
	movedSQL   = "SELECT result = 'moved' AND shard = 'west' FROM daybook.placements WHERE tenant = 'globex'"
)

// busyTargets are the calls of each tenant that wait for a retry during the upgrade.
var busyTargets = []string{"retry", "packing.pack.milk", "undoing.unpack.milk", "charging.charge"}

func ofBothTenants(targets ...string) (all []string) {
	for _, tenant := range marketTenants {
		for _, target := range targets {
			all = append(all, tenant+"/"+target)
		}
	}
	return all
}

// A release leaves baskets and flows in every state, waiting and paused commands, a tenant's backlog and a move whose copy
// has begun.
func TestUpgradeWithWorkInFlight(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Fourth, func(t *testing.T, released string) {
		program(t, workingTree, market) // a later build would outlast the patience of the move
		m := marketplace{depot{t, pgtest.Empty(t)}, pgtest.Empty(t)}
		output(t, m.command(released, "migrate"))
		first := m.launch("first", m.command(released, "-name", "first"))
		m.leaveSagas(first)
		m.leaveCommands(released, first)
		m.leaveBacklogAndMove(released, first)
		first.stop()

		output(t, m.command(workingTree, "migrate"))
		second := m.launch("second", m.command(workingTree, "-name", "second"))
		m.addWork(second)
		m.finishWork()
		second.stop()

		later := m.launch("later", m.command(workingTree, "-name", "later", "-ahead", "2h"))
		sendToBoth(later, "approved", "waiting", 1, 1)
		m.checkResults()
	})
}

// marketplace holds the shards of the program market. The depot is the shard east, which has the provider's tables.
type marketplace struct {
	depot
	west *pgxpool.Pool
}

func (m marketplace) command(commit string, args ...string) *exec.Cmd {
	cmd := command(m.T, pgtest.URL(m.pool), program(m.T, commit, market), args...)
	cmd.Env = append(cmd.Env, "MARKET_WEST_URL="+pgtest.URL(m.west))
	return cmd
}

// operate runs the CLI of a build.
func (m marketplace) operate(commit, args string) {
	m.Helper()
	cmd := command(m.T, "", program(m.T, commit, cli), strings.Fields(args+" --reason test")...)
	cmd.Env = append(cmd.Env, "DAYBOOK_SHARD_URLS=east="+pgtest.URL(m.pool)+" west="+pgtest.URL(m.west))
	output(m.T, cmd)
}

// sendToBoth is [process.send] for both tenants.
func sendToBoth(p *process, kind, target string, first, last int) {
	p.t.Helper()
	for _, tenant := range marketTenants {
		p.send(tenant, kind, target, first, last)
	}
}

func (m marketplace) leaveSagas(p *process) {
	m.setMood("busy", ofBothTenants(busyTargets...)...)
	for _, id := range []string{"packing", "undoing", "waiting", "withdrawn"} {
		sendToBoth(p, "placed", id, 1, 1)
	}
	for _, id := range []string{"charging", "leaving", "paid"} {
		sendToBoth(p, "subscribed", id, 1, 1)
	}
	sendToBoth(p, "approved", "packing", 1, 1) // before the basket waits for it
	m.until("six baskets and four flows wait with a timer", "SELECT count(*) = 10 FROM daybook.timers")
	sendToBoth(p, "withdrawn", "undoing", 1, 1)
	m.awaitCalls("first", "ok", ofBothTenants("packing.pack.tea", "undoing.unpack.tea")...)
}

func (m marketplace) leaveCommands(commit string, p *process) {
	sendToBoth(p, "mail", "retry", 1, 2)
	m.setMood("busy", ofBothTenants("paused")...) // a pause takes a moment to reach the workers
	sendToBoth(p, "letter", "paused", 1, 2)
	for _, shard := range []string{"east", "west"} {
		m.operate(commit, "command pause letter --shard "+shard)
	}
	m.awaitCalls("first", "busy", ofBothTenants(busyTargets...)...)
}

func (m marketplace) leaveBacklogAndMove(commit string, p *process) {
	m.setMood("broken", "acme/sales.east")
	m.setMood("down", "globex/sales.west")
	sendToBoth(p, "sold", "sale", 1, 6)
	m.until("acme has a backlog", backlogSQL)
	m.operate(commit, "tenant move globex --to west --no-wait")
	m.until("the move waits for the target", "SELECT phase = 'catching up' FROM daybook.placements WHERE tenant = 'globex'")
}

// addWork puts new work behind that of the release, and lets some of its sagas go on.
func (m marketplace) addWork(p *process) {
	sendToBoth(p, "mail", "retry", 3, 4)
	sendToBoth(p, "letter", "paused", 3, 4)
	sendToBoth(p, "sold", "sale", 7, 8)
	sendToBoth(p, "withdrawn", "withdrawn", 1, 1)
	sendToBoth(p, "unsubscribed", "leaving", 1, 1)
	m.until("two baskets and two flows have ended", "SELECT count(ended_at) = 4 FROM daybook.sagas")
	m.require("acme still has its backlog", backlogSQL)
	m.require("the move is unfinished", "SELECT target IS NOT NULL FROM daybook.placements WHERE tenant = 'globex'")
}

// finishWork removes the obstacles, and waits until only timers are left. The work of globex moves before it can end.
func (m marketplace) finishWork() {
	m.setMood("ok", "globex/sales.west")
	m.until("globex has moved", movedSQL)
	m.awaitCalls("second", "busy", ofBothTenants(busyTargets...)...)
	livetest.Exec(m, m.pool, "DELETE FROM moods")
	m.operate(workingTree, "deadletter redrive --consumer sales --shard east --yes")
	m.awaitCalls("second", "ok", ofBothTenants(busyTargets...)...)
	m.require("no paused command has succeeded", pausedSQL)
	for _, shard := range []string{"east", "west"} {
		m.operate(workingTree, "command resume letter --shard "+shard)
	}
	for _, shard := range []*pgxpool.Pool{m.pool, m.west} {
		livetest.Until(m.T, shard, "a basket and two flows wait with a timer",
			"SELECT (SELECT count(*) FROM daybook.timers) = 3 AND (SELECT count(*) FROM daybook.sagas WHERE ended_at IS NULL) = 3")
	}
}

func (m marketplace) checkResults() {
	m.Helper()
	var wantCalls string
	for i, shard := range []*pgxpool.Pool{m.pool, m.west} {
		want := strings.ReplaceAll(wantMarketShard, "TENANT", marketTenants[i])
		got := func() string { return livetest.QueryValue[string](m, shard, marketShardSQL) }
		livetest.Eventually(m, "the shard has:\n"+want+"\ngot", func() bool { return got() == want }, got)
		wantCalls += strings.ReplaceAll(wantMarketCalls, "TENANT", marketTenants[i])
	}
	m.checkCalls(wantCalls)
}
