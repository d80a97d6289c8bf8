package release_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A release sends three commands under one name, and the working tree hears each of their results.
func TestUpgradeWithCommandsOfOneName(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	forReleasesSince(t, release.Fifth, func(t *testing.T, released string) {
		g := newGrocery(t, released)
		g.setMood("busy", "ann", "bob", "cy")
		first := g.start(released, "first")
		first.ask("settle", "week1")
		g.awaitCalls("first", "busy", "ann", "bob", "cy")
		first.stop()

		g.migrate(workingTree)
		g.start(workingTree, "second")
		for n, grower := range []string{"ann", "cy", "bob"} {
			g.setMood("ok", grower)
			g.until("the flow hears "+grower, "SELECT count(*) = $1 FROM daybook.saga_commands WHERE state = 'sent'", 2-n)
		}
		g.until("the flow is complete", "SELECT state = 'completed' AND stuck = '' FROM daybook.sagas")
		g.checkCalls("ann: 1\nbob: 1\ncy: 1\n")
	})
}
