package release_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const wantFleetOutput = `acme charge: 1 key, called by {begin}, given ''
acme unlock: 1 key, called by {begin,finish}, given 'receipt of acme'
globex charge: 1 key, called by {begin}, given ''
globex unlock: 1 key, called by {begin,finish}, given 'receipt of globex'
acme on east closed: true deleted: true true taken: true
acme revenue: 11001 tagged: 11001
globex on west closed: true deleted: true true taken: true
globex revenue: 12002 tagged: 12002
globex on east closed: true deleted: true true taken: true
globex revenue: 22002 tagged: 22002
`

// twoShards holds the databases of the fleet program.
type twoShards struct{ east, west *pgxpool.Pool }

func newShards(t *testing.T) twoShards { return twoShards{pgtest.Empty(t), pgtest.Empty(t)} }

func (s twoShards) command(t *testing.T, commit, subcommand string) *exec.Cmd {
	cmd := command(t, pgtest.URL(s.east), program(t, commit, fleet), subcommand)
	cmd.Env = append(cmd.Env, "FLEET_WEST_URL="+pgtest.URL(s.west))
	return cmd
}

// One build of the fleet program leaves a tenant on each of two shards. Each tenant has tags, unique values, a closed
// stream, a deleted stream, an unfinished deletion and a function step whose process has died. The working tree then
// migrates both shards, and the same or another build finishes the work and moves a tenant.
func TestUpgradeOfShards(t *testing.T) {
	t.Parallel()
	for _, c := range upgradesFrom(release.Third) {
		t.Run(c.name, func(t *testing.T) {
			longIfOlder(t, c.begins, c.finishes)
			t.Parallel()
			s := newShards(t)
			for _, subcommand := range []string{"migrate", "begin", "delete"} {
				output(t, s.command(t, c.begins, subcommand))
			}
			output(t, s.command(t, workingTree, "migrate"))
			if got := output(t, s.command(t, c.finishes, "finish")); got != wantFleetOutput {
				t.Errorf("got:\n%swant:\n%s", got, wantFleetOutput)
			}
		})
	}
}

// A move of b12a9cb has no lease. The workers take it over after the upgrade.
func TestWorkersFinishTheMoveOfAnOlderRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newShards(t)
	output(t, s.command(t, release.Third, "migrate"))
	output(t, s.command(t, release.Third, "move"))
	if state := livetest.QueryValue[string](t, s.east, "SELECT state FROM daybook.tenants WHERE name = 'globex'"); state != "arriving" {
		t.Fatalf("the tenant is %s on the target, want arriving", state)
	}
	post, stop := serve(t, s.command(t, workingTree, "serve")) // it migrates first
	defer stop()
	livetest.Until(t, s.east, "the move ends", "SELECT target IS NULL FROM daybook.placements WHERE tenant = 'globex'")
	if shard := livetest.QueryValue[string](t, s.east, "SELECT shard FROM daybook.placements WHERE tenant = 'globex'"); shard != "east" {
		t.Errorf("the tenant is on the shard %s, want east", shard)
	}
	post(10, 11)
	if n := livetest.QueryValue[int](t, s.west, "SELECT count(*) FROM daybook.events WHERE type = 'rental.booked'"); n != 0 {
		t.Errorf("the source still has %d bookings", n)
	}
}

// The release serves both tenants while the working tree migrates the shards. The two then share the work, the
// release restarts, and the working tree leaves again.
func TestRollingDeploymentOfShards(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testRollingDeploymentOfShards)
}

func testRollingDeploymentOfShards(t *testing.T, released string) {
	s := newShards(t)
	output(t, s.command(t, released, "migrate"))
	postOld, stopOld := serve(t, s.command(t, released, "serve"))
	defer stopOld()
	sum, log := postDuring(t, s.command(t, workingTree, "migrate"), postOld, 0)
	if strings.Contains(log, stopOlderProcesses) {
		t.Errorf("the migration warned of a release that may keep running:\n%s", log)
	}
	postInTurn := func(processes ...func(cents, want int)) {
		for range 3 {
			for _, post := range processes {
				sum++
				post(1, sum)
			}
		}
	}

	postNew, stopNew := serve(t, s.command(t, workingTree, "serve"))
	defer stopNew()
	postInTurn(postOld, postNew)
	stopOld()
	postInTurn(postNew)
	postRestarted, stopRestarted := serve(t, s.command(t, released, "serve"))
	defer stopRestarted()
	postInTurn(postRestarted, postNew)
	stopNew()
	postInTurn(postRestarted)

	for _, shard := range []*pgxpool.Pool{s.east, s.west} {
		livetest.Until(t, shard, "every saga completes", "SELECT count(*) = $1 FROM daybook.sagas WHERE state = 'completed'", sum)
	}
	const steps = "SELECT count(*) FROM (SELECT FROM calls GROUP BY tenant, rental, step HAVING count(DISTINCT key) = 1) s"
	if got := livetest.QueryValue[int](t, s.east, steps); got != 4*sum {
		t.Errorf("%d steps were called with one idempotency key, want %d: two for each of two tenants in %d bookings", got, 4*sum, sum)
	}
}
