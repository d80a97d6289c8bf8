package release_test

import (
	"os/exec"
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
acme on east closed: true deleted: true true taken: true repeated: true
acme revenue: 11001 tagged: 11001
globex on west closed: true deleted: true true taken: true repeated: true
globex revenue: 12002 tagged: 12002
globex on east closed: true deleted: true true taken: true repeated: true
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

// The fleet program of a release leaves a tenant on each of two shards. Each tenant has tags, unique values, an
// idempotency key, a closed stream, a deleted stream, an unfinished deletion and a function step whose process has died.
// The working tree then migrates both shards, finishes the work and moves a tenant.
func TestUpgradeOfShards(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Third, func(t *testing.T, released string) {
		s := newShards(t)
		for _, subcommand := range []string{"migrate", "begin", "delete"} {
			output(t, s.command(t, released, subcommand))
		}
		expireCrashed(t, s.east, s.west)
		output(t, s.command(t, workingTree, "migrate"))
		if got := output(t, s.command(t, workingTree, "finish")); got != wantFleetOutput {
			t.Errorf("got:\n%swant:\n%s", got, wantFleetOutput)
		}
	})
}

// A release crashes in a move, and the workers take it over after the upgrade. A move of release 0.3 has no lease.
func TestWorkersFinishTheMoveOfAnOlderRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	forReleasesSince(t, release.Third, func(t *testing.T, released string) {
		s := newShards(t)
		output(t, s.command(t, released, "migrate"))
		output(t, s.command(t, released, "move"))
		if state := livetest.QueryValue[string](t, s.east, "SELECT state FROM daybook.tenants WHERE name = 'globex'"); state != "arriving" {
			t.Fatalf("the tenant is %s on the target, want arriving", state)
		}
		expireCrashed(t, s.east, s.west)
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
	})
}
