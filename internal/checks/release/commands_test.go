package release_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	checkpointSQL = "(SELECT floor FROM daybook.segments WHERE consumer = 'commands')"
	passedSQL     = "SELECT coalesce(max(position) <= " + checkpointSQL + ", false) FROM daybook.queued_commands"
	finishedSQL   = "SELECT NOT EXISTS (SELECT FROM daybook.operations WHERE finished_at IS NULL) AND NOT EXISTS (SELECT FROM daybook.sagas WHERE ended_at IS NULL)"
	resultsSQL    = "SELECT string_agg(code, ' ' ORDER BY code) FROM daybook.operations WHERE state = 'failed'"
)

// retried lists the targets whose calls leaveWaiting makes wait for a retry.
var retried = []string{"retry", "calling.ship", "undoing.unbook"}

// leaveWaiting leaves commands that wait for a retry, a limit or another command, one that has failed, and a saga's call
// and undo. It returns the ID of the last command of the target retry.
func (d depot) leaveWaiting(p *process) (last string) {
	d.setMood("busy", retried...)
	d.setMood("refuse", "undoing.ship")
	d.setMood("broken", "failed")
	last = p.send("acme", "mail", "retry", 1, 3)
	p.send("acme", "mail", "failed", 1, 1)
	p.send("acme", "parcel", "calling", 1, 1)
	p.send("acme", "parcel", "undoing", 1, 1)
	d.awaitCalls("", "busy", retried...)
	d.until("the failure is stored", "SELECT count(*) = 1 FROM daybook.failed_commands")
	p.send("acme", "bulk", "limited", 1, 20)
	return last
}

// leaveClaims starts two processes of a release. The leader's only worker hangs in a call, so the other process has
// claimed the next command, and hangs too.
func (d depot) leaveClaims(commit string) (leader, other *process) {
	leader = d.start(commit, "old1", "-workers", "1")
	d.awaitLeader(leader)
	d.setMood("hang", "blocker", "claimed")
	leader.send("acme", "mail", "blocker", 1, 1)
	d.awaitCalls("old1", "running", "blocker")
	other = d.start(commit, "old2")
	leader.send("acme", "mail", "claimed", 1, 2)
	d.awaitCalls("old2", "running", "claimed")
	return leader, other
}

func (d depot) finish(wantCalls, wantFailures string) {
	d.Helper()
	livetest.Exec(d, d.pool, "DELETE FROM moods")
	d.until("all commands and sagas have finished", finishedSQL)
	d.checkCalls(wantCalls)
	if got := livetest.QueryValue[string](d, d.pool, resultsSQL); got != wantFailures {
		d.Errorf("got the failures %q, want %q", got, wantFailures)
	}
}

// The commands of a suspended tenant keep waiting. Release 0.3 keeps its waiting commands in the outbox, behind its
// checkpoint.
func TestUpgradeWithWaitingCommands(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Third, func(t *testing.T, released string) {
		d := newDepot(t, released)
		tenant := func(commit, action string) {
			output(t, command(t, pgtest.URL(d.pool), program(t, commit, cli), "tenant", action, "globex", "--reason", "test"))
		}
		old := d.start(released, "old")
		d.setMood("busy", "suspended")
		old.send("globex", "mail", "suspended", 1, 2)
		d.awaitCalls("old", "busy", "suspended")
		tenant(released, "suspend")
		cancelled := d.leaveWaiting(old)
		old.stop()

		d.migrate(workingTree)
		d.cancel(cancelled)
		current := d.start(workingTree, "new")
		current.send("acme", "mail", "retry", 4, 4)
		d.awaitCalls("new", "busy", retried...)
		d.until("the checkpoint passes the waiting commands", passedSQL)
		d.require("the suspended tenant has no new call", "SELECT NOT EXISTS (SELECT FROM calls WHERE target = 'suspended' AND process = 'new')")
		tenant(workingTree, "resume")
		d.finish(`
calling.book: 1
calling.ship: 1
failed: 1=broken
limited: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20
retry: 1 2 4
suspended: 1 2
undoing.book: 1
undoing.ship: 1=refuse
undoing.unbook: 1
`, "cancelled permanent")
	})
}

// The processes of a release are killed while the leader runs one command, and another process runs the next.
func TestUpgradeWithClaimedCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	forReleasesSince(t, release.Third, func(t *testing.T, released string) {
		d := newDepot(t, released)
		leader, other := d.leaveClaims(released)
		leader.kill()
		other.kill()
		if released == release.Third {
			d.require("the offer is claimed", "SELECT EXISTS (SELECT FROM daybook.command_offers WHERE token IS NOT NULL)")
		}
		expireCrashed(t, d.pool)

		d.migrate(workingTree)
		d.start(workingTree, "new")
		livetest.Exec(t, d.pool, "DELETE FROM moods")
		d.until("all commands have finished", finishedSQL)
		d.checkCalls("blocker: 1=running 1\nclaimed: 1=running 1 2\n")
	})
}
