package release_test

import (
	"strings"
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
	leader = d.start(commit, "old1", "-workers", "1", "-handles", "fax")
	d.awaitLeader(leader)
	d.setMood("hang", "blocker", "claimed")
	leader.send("acme", "mail", "blocker", 1, 1)
	d.awaitCalls("old1", "running", "blocker")
	other = d.start(commit, "old2", "-handles", "fax")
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

// The lease goes to the working tree, back to the release, and forward again. Only the call that hangs while its process
// is stopped is made twice.
func TestRollingDeploymentWithCommandsInEveryState(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testRollingDeploymentWithCommandsInEveryState)
}

func testRollingDeploymentWithCommandsInEveryState(t *testing.T, released string) {
	d := newDepot(t, released)
	old1, old2 := d.leaveClaims(released)
	d.setMood("ok", "blocker")
	cancelled := d.leaveWaiting(old2)

	d.migrate(workingTree)
	d.cancel(cancelled)
	new1 := d.start(workingTree, "new1", "-handles", "push")
	d.awaitReport(new1)
	new1.send("acme", "push", "mixed", 1, 1)
	old1.send("acme", "fax", "mixed", 2, 2)
	new1.send("acme", "mail", "mixed", 3, 3)
	d.until("both releases have run their commands", "SELECT count(*) = 3 FROM calls WHERE target = 'mixed' AND outcome = 'ok'")
	d.require("the claim of the release holds", "SELECT count(*) = 1 FROM calls WHERE target = 'claimed'")
	d.setMood("ok", "claimed")
	d.awaitCalls("old2", "ok", "claimed")

	old2.stop()
	old1.stop()
	d.awaitLeader(new1)
	d.awaitCalls("new1", "busy", retried...)
	new1.send("acme", "mail", "retry", 4, 4)
	old3 := d.start(released, "old3", "-handles", "fax")
	new1.stop()
	d.awaitLeader(old3)
	d.awaitCalls("old3", "busy", retried...)
	d.setMood("hang", "running")
	old3.send("acme", "mail", "running", 1, 2)
	d.awaitCalls("old3", "running", "running")

	sender := d.start(released, "sender", "-api", "-handles", "fax")
	old3.stop()
	sender.send("acme", "mail", "retry", 5, 5)
	sender.stop()
	d.start(workingTree, "new2", "-handles", "push")
	d.awaitCalls("new2", "busy", retried...)
	d.until("the running command has a row", "SELECT count(*) = 2 FROM daybook.queued_commands WHERE key LIKE '%running'")
	d.until("the checkpoint passes the waiting commands", passedSQL)
	d.finish(`
blocker: 1
calling.book: 1
calling.ship: 1
claimed: 1 2
failed: 1=broken
limited: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20
mixed: 1 2 3
retry: 1 2 4 5
running: 1=interrupted 1 2
undoing.book: 1
undoing.ship: 1=refuse
undoing.unbook: 1
`, "cancelled permanent")
}

// A leader of the release has no handler for the command, but does not fail it while another process retries it.
func TestCommandOfNewCodeOutlastsALeaderOfTheRelease(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testCommandOfNewCodeOutlastsALeaderOfTheRelease)
}

func testCommandOfNewCodeOutlastsALeaderOfTheRelease(t *testing.T, released string) {
	d := newDepot(t, released)
	d.migrate(workingTree)
	old := d.start(released, "old", "-wait", "6s")
	d.awaitLeader(old)
	current := d.start(workingTree, "new", "-handles", "push")
	d.awaitReport(current)
	d.setMood("hang", "slow")
	d.setMood("busy", "push")
	old.send("acme", "mail", "slow", 1, 1)
	d.awaitCalls("old", "running", "slow")
	current.send("acme", "push", "push", 1, 1)
	d.until("WaitForHandler has passed", "SELECT now() > accepted_at + interval '7 seconds' FROM daybook.operations WHERE type = 'push'")
	d.setMood("ok", "slow", "push")
	d.until("both commands have finished", finishedSQL)
	d.checkCalls("push: 1\nslow: 1\n")
}

// The release needs no step to take over the commands that the working tree has left waiting.
func TestWayBackFromTheTableOfCommands(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testWayBackFromTheTableOfCommands)
}

func testWayBackFromTheTableOfCommands(t *testing.T, released string) {
	d := newDepot(t, released)
	d.migrate(workingTree)
	sender := d.start(workingTree, "sender", "-api")
	new1 := d.start(workingTree, "new1")
	d.setMood("busy", "suspended")
	sender.send("globex", "mail", "suspended", 1, 2)
	d.awaitCalls("new1", "busy", "suspended")
	tenant := func(action string) {
		output(t, command(t, pgtest.URL(d.pool), program(t, workingTree, cli), "tenant", action, "globex", "--reason", "test"))
	}
	tenant("suspend")
	cancelled := d.leaveWaiting(sender)
	d.until("the checkpoint passes the waiting commands", passedSQL)

	new1.stop()
	d.cancel(cancelled)
	sender.send("acme", "mail", "retry", 4, 4)
	livetest.Exec(t, d.pool, "DELETE FROM daybook.outbox WHERE topic = 'commands' AND first_position <= "+checkpointSQL)
	const failuresSQL = "SELECT max(failures) FROM daybook.operations WHERE type = 'mail' AND scope ^@ 'acme'"
	failures := livetest.QueryValue[int](t, d.pool, failuresSQL)
	handedBack := output(t, command(t, pgtest.URL(d.pool), program(t, workingTree, cli), "command", "hand-back", "-o", "json"))
	if got, want := strings.Join(strings.Fields(handedBack), ""), `{"commands":0}`; got != want {
		t.Errorf("a script that hands the commands back got %s, want %s", got, want)
	}
	sender.send("acme", "mail", "retry", 5, 5)
	old := d.start(released, "old")
	d.awaitCalls("old", "busy", retried...)
	d.until("the release has stored a failed attempt", "SELECT ("+failuresSQL+") <> $1", failures)
	if got := livetest.QueryValue[int](t, d.pool, failuresSQL); got < failures {
		t.Errorf("the command has %d failed attempts, want more than %d", got, failures)
	}
	d.setMood("ok", "retry", "suspended")
	d.until("the release has run its target", "SELECT EXISTS (SELECT FROM calls WHERE target = 'retry' AND n = 5 AND outcome = 'ok')")
	old.stop()

	d.start(workingTree, "new2")
	d.awaitCalls("new2", "busy", "calling.ship", "undoing.unbook")
	tenant("resume")
	d.finish(`
calling.book: 1
calling.ship: 1
failed: 1=broken
limited: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20
retry: 1 2 4 5
suspended: 1 2
undoing.book: 1
undoing.ship: 1=refuse
undoing.unbook: 1
`, "cancelled permanent")
	d.awaitCalls("new2", "ok", "suspended")
}

// b12a9cb keeps its waiting commands in the outbox, behind its checkpoint.
func TestWaitingCommandsOfAnOlderReleaseAreFinished(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newDepot(t, release.Third)
	old := d.start(release.Third, "old")
	cancelled := d.leaveWaiting(old)
	old.stop()

	d.migrate(workingTree)
	d.cancel(cancelled)
	current := d.start(workingTree, "new")
	current.send("acme", "mail", "retry", 4, 4)
	d.awaitCalls("new", "busy", retried...)
	d.until("the checkpoint passes the waiting commands", passedSQL)
	d.finish(`
calling.book: 1
calling.ship: 1
failed: 1=broken
limited: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20
retry: 1 2 4
undoing.book: 1
undoing.ship: 1=refuse
undoing.unbook: 1
`, "cancelled permanent")
}

// The processes of b12a9cb are killed while one of them runs a command that the leader has offered.
func TestOfferedCommandsOfAnOlderReleaseAreFinished(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newDepot(t, release.Third)
	leader, other := d.leaveClaims(release.Third)
	leader.kill()
	other.kill()
	d.require("the offer is claimed", "SELECT EXISTS (SELECT FROM daybook.command_offers WHERE token IS NOT NULL)")

	d.migrate(workingTree)
	d.start(workingTree, "new")
	livetest.Exec(t, d.pool, "DELETE FROM moods")
	d.until("all commands have finished", finishedSQL)
	d.checkCalls("blocker: 1=running 1\nclaimed: 1=running 1 2\n")
}
