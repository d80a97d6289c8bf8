package release_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// One build sends three commands under one name, and the builds take turns in hearing their results.
func TestRollingDeploymentWithCommandsOfOneName(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, c := range deployments(release.Commit, release.Fifth) {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			g := newGrocery(t, c)
			g.setMood("busy", "ann", "bob", "cy")
			p := g.start(c.begins, "first")
			p.ask("settle", "week1")
			g.awaitCalls("first", "busy", "ann", "bob", "cy")
			g.migrate(workingTree)

			for n, turn := range []struct{ commit, grower string }{{c.finishes, "ann"}, {c.begins, "cy"}, {workingTree, "bob"}} {
				p.stop()
				p = g.start(turn.commit, turn.grower)
				g.setMood("ok", turn.grower)
				g.until("the flow hears "+turn.grower, "SELECT count(*) = $1 FROM daybook.saga_commands WHERE state = 'sent'", 2-n)
			}
			g.until("the flow is complete", "SELECT state = 'completed' AND stuck = '' FROM daybook.sagas")
			g.checkCalls("ann: 1\nbob: 1\ncy: 1\n")
		})
	}
}
