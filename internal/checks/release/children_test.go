package release_test

import (
	"os/exec"
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// A child that gives up undoes its own steps. A parent that is cancelled or misses its deadline undoes all its children.
const wantCateringCalls = `
cancelled.pie.clear: 1
cancelled.pie.cook: 1
cancelled.pie.discard: 1
cancelled.pie.plate: 1
cancelled.soup.clear: 1
cancelled.soup.cook: 1
cancelled.soup.discard: 1
cancelled.soup.plate: 1
cooking.pie.cook: 1
cooking.pie.plate: 1
cooking.soup.cook: 1
cooking.soup.plate: 1
distant.pie.cook: 1
distant.pie.plate: 1
distant.soup.cook: 1
distant.soup.plate: 1
expiring.pie.clear: 1
expiring.pie.cook: 1
expiring.pie.discard: 1
expiring.pie.plate: 1
expiring.soup.clear: 1
expiring.soup.cook: 1
expiring.soup.discard: 1
expiring.soup.plate: 1
undoing.pie.cook: 1
undoing.pie.discard: 1
undoing.pie.plate: 1=refuse
undoing.soup.cook: 1
undoing.soup.plate: 1
`

// busyCateringTargets are the calls of children that wait for a retry during the upgrade.
var busyCateringTargets = []string{"cancelled.soup.clear", "cooking.pie.cook", "cooking.soup.plate", "undoing.pie.discard"}

// A release leaves children that are running, being undone or left out, waits with a DeadlineAt, and rows that a mirror
// could not send.
func TestUpgradeWithChildrenDeadlinesAndAMirror(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Sixth, func(t *testing.T, released string) {
		k := kitchen{depot{t, pgtest.Empty(t)}}
		output(t, k.command(released, "migrate"))
		first := k.start(released, "first")
		k.leaveParties(first)
		first.stop()

		output(t, k.command(workingTree, "migrate"))
		second := k.start(workingTree, "second")
		token := second.ask("confirm", "undoing")
		k.awaitParties(second, map[string]string{
			"cancelled": "compensating []",
			"cooking":   "running []",
			"distant":   "awaits confirmation []",
			"expiring":  "awaits confirmation []",
		})
		k.wantBoard("cancelled planned, cooking planned")
		k.finishChildren(second)
		second.ask("await-board", token)
		k.until("no row is unsent", "SELECT NOT EXISTS (SELECT FROM daybook.mirror_marks WHERE state <> 'mirror')")
		k.wantBoard("cooking confirmed, distant planned, expiring planned, undoing confirmed")
		second.stop()

		later := k.start(workingTree, "later", "-ahead", "2h")
		k.awaitParties(later, map[string]string{"expiring": "compensated []"})
		later.ask("await-board", later.ask("confirm", "distant"))
		k.wantBoard("cooking confirmed, distant confirmed, expiring planned, undoing confirmed")
		k.awaitParties(later, map[string]string{"distant": "completed []"})
		k.checkCalls(wantCateringCalls)
	})
}

// kitchen is a store of the program caterer.
type kitchen struct{ depot }

func (k kitchen) command(commit string, args ...string) *exec.Cmd {
	return command(k.T, pgtest.URL(k.pool), program(k.T, commit, caterer), args...)
}

func (k kitchen) start(commit, name string, flags ...string) *process {
	return k.launch(name, k.command(commit, append(flags, "-name", name)...))
}

// leaveParties lets the board have two rows before it goes down. One of them then changes, the other is deleted, and
// three are added.
func (k kitchen) leaveParties(p *process) {
	k.setMood("busy", busyCateringTargets...)
	k.setMood("refuse", "undoing.pie.plate")
	p.ask("await-board", p.ask("plan", "cancelled", "1h"))
	p.ask("await-board", p.ask("plan", "cooking", "1h"))
	k.setMood("down", "board")
	p.ask("plan", "distant", "3h")
	p.ask("plan", "expiring", "1h")
	p.ask("plan", "undoing", "1h")
	p.ask("confirm", "cooking") // before the party waits for it
	k.awaitParties(p, map[string]string{
		"cancelled": "awaits confirmation []",
		"distant":   "awaits confirmation []",
		"expiring":  "awaits confirmation []",
	})
	p.ask("cancel", "cancelled")
	k.awaitCalls("first", "busy", busyCateringTargets...)
	k.until("five rows are unsent, and the mirror is failing",
		"SELECT count(*) FILTER (WHERE state <> 'mirror') = 5 AND count(failing_since) = 1 FROM daybook.mirror_marks")
}

// finishChildren removes the obstacles, and waits until only the deadlines are left.
func (k kitchen) finishChildren(p *process) {
	k.awaitCalls("second", "busy", busyCateringTargets...)
	k.setMood("ok", busyCateringTargets...)
	k.setMood("ok", "board")
	k.awaitParties(p, map[string]string{
		"cancelled": "compensated []",
		"cooking":   "completed []",
		"undoing":   "completed [pie=refused]",
	})
}

// awaitParties waits until p reports this for each party: its status, and the courses that were left out.
func (k kitchen) awaitParties(p *process, parties map[string]string) {
	k.Helper()
	for id, want := range parties {
		got := func() string { return p.ask("progress", id) }
		livetest.Eventually(k, "the party "+id+" is "+want, func() bool { return got() == want }, got)
	}
}

func (k kitchen) wantBoard(want string) {
	k.Helper()
	if got := livetest.QueryValue[string](k, k.pool, "SELECT string_agg(party || ' ' || status, ', ' ORDER BY party) FROM board"); got != want {
		k.Errorf("the board has %q, want %q", got, want)
	}
}
