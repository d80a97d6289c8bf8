package release_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Nothing that was refused is undone. The item that has missed its deadline is.
const wantGroceryCalls = `
empty.pack.milk: 1=refuse
empty.pack.tea: 1=refuse
late.pack.tea: 1
late.ship: 1
late.unpack.milk: 1
late.wrap: 1
packing.pack.milk: 1
packing.pack.tea: 1=refuse
packing.ship: 1
packing.wrap: 1
shipped.pack.tea: 1
shipped.ship: 1
shipped.wrap: 1
withdrawn.pack.milk: 1=refuse
withdrawn.pack.tea: 1
withdrawn.unpack.tea: 1
withdrawn.wrap: 1=refuse
wrapping.pack.tea: 1
wrapping.ship: 1
wrapping.wrap: 1=refuse
`

// busyGroceryTargets are the calls that wait for a retry during the upgrade.
var busyGroceryTargets = []string{"empty.pack.milk", "late.unpack.milk", "packing.pack.milk", "wrapping.wrap"}

// A release leaves baskets whose optional steps and items are left out, being undone, being retried or waiting.
func TestUpgradeWithOptionalSteps(t *testing.T) {
	t.Parallel()
	forReleasesSince(t, release.Fifth, func(t *testing.T, released string) {
		g := newGrocery(t, released)
		g.leaveBaskets(released).stop()

		g.migrate(workingTree)
		second := g.start(workingTree, "second", "-ahead", "2h")
		second.ask("approve", "late")
		g.awaitBaskets(second, map[string]string{
			"empty":     "running [pack:tea] [tea=refused]",
			"late":      "awaits rating [pack:milk] [milk=missed_deadline]",
			"packing":   "running [take:figs pack:tea] [figs=sold_out tea=refused]",
			"shipped":   "awaits rating [] []",
			"withdrawn": "awaits review [take:figs pack:milk wrap] [figs=sold_out milk=refused wrap=refused]",
			"wrapping":  "running [] []",
		})
		g.finishBaskets(second)
		second.stop()

		later := g.start(workingTree, "later", "-ahead", "4h")
		g.awaitBaskets(later, map[string]string{"shipped": "completed [rating] [rating=missed_deadline]"})
		g.checkCalls(wantGroceryCalls)
		// Of the four completed baskets, all have taken tea, and two milk. Nobody has taken or returned figs.
		for _, view := range []string{"articles", "shelf"} {
			const want = "figs 0, milk 8, tea 6"
			got := func() string {
				return livetest.QueryValue[string](t, g.pool, "SELECT string_agg(key || ' ' || stock, ', ' ORDER BY key) FROM readmodels."+view)
			}
			livetest.Eventually(t, view+" has "+want, func() bool { return got() == want }, got)
		}
	})
}

// leaveBaskets returns a running process whose clock is past the deadline of the basket late.
func (g grocery) leaveBaskets(commit string) *process {
	g.setMood("busy", busyGroceryTargets...)
	g.setMood("busy", "late.pack.milk")
	g.setMood("refuse", "empty.pack.tea", "packing.pack.tea", "withdrawn.pack.milk", "withdrawn.wrap")
	early := g.start(commit, "early")
	early.ask("count", "figs", "0")
	early.ask("count", "milk", "10")
	early.ask("count", "tea", "10")
	early.ask("place", "late", "milk tea")
	g.awaitCalls("early", "busy", "late.pack.milk")
	g.awaitCalls("early", "ok", "late.pack.tea")
	g.until("only the milk has a deadline", "SELECT count(*) = 1 FROM daybook.timers")
	early.stop()

	p := g.start(commit, "first", "-ahead", "2h")
	p.ask("place", "empty", "milk tea")
	p.ask("place", "packing", "figs milk tea")
	p.ask("place", "shipped", "tea")
	p.ask("place", "withdrawn", "figs milk tea")
	p.ask("place", "wrapping", "tea")
	p.ask("approve", "shipped")
	g.awaitCalls("first", "busy", busyGroceryTargets...)
	g.awaitCalls("first", "refuse", "empty.pack.tea", "packing.pack.tea", "withdrawn.wrap")
	g.awaitCalls("first", "ok", "shipped.ship")
	return p
}

// finishBaskets ends all baskets but shipped, which gets no rating.
func (g grocery) finishBaskets(p *process) {
	g.awaitCalls("second", "busy", busyGroceryTargets...)
	p.ask("rate", "late")
	g.awaitBaskets(p, map[string]string{"late": "running [pack:milk] [milk=missed_deadline]"}) // until its undo is confirmed
	g.setMood("refuse", "empty.pack.milk", "wrapping.wrap")
	g.setMood("ok", "late.unpack.milk", "packing.pack.milk")
	p.ask("withdraw", "withdrawn")
	for _, id := range []string{"packing", "wrapping"} {
		p.ask("approve", id)
		p.ask("rate", id)
	}
	g.awaitBaskets(p, map[string]string{
		"empty":     "compensated [pack pack:milk pack:tea] [tea=refused milk=refused]",
		"late":      "completed [pack:milk] [milk=missed_deadline]",
		"packing":   "completed [take:figs pack:tea] [figs=sold_out tea=refused]",
		"withdrawn": "compensated [take:figs pack:milk wrap] [figs=sold_out milk=refused wrap=refused]",
		"wrapping":  "completed [wrap] [wrap=refused]",
	})
}

// awaitBaskets waits until p reports this for each basket: its status, what was left out, and what its state has learnt.
func (g grocery) awaitBaskets(p *process, baskets map[string]string) {
	g.Helper()
	for id, want := range baskets {
		got := func() string { return p.ask("progress", id) }
		livetest.Eventually(g, "the basket "+id+" is "+want, func() bool { return got() == want }, got)
	}
}
