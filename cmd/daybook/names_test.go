package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestUnknownNamesFailWithTheNearestNames(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t, "x")
	f.exec(`INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('quiet', 1, 'inbox'), ('saga-checkout', 1, 'saga')`)
	f.exec(`INSERT INTO daybook.outbox_topics VALUES ('billing', 0)`)
	f.exec(`UPDATE daybook.letters SET fingerprint = 'abcdef'`)
	_, err := livetest.Store(t, f.pool, pgstore.Config{}).Append(t.Context(),
		eventstore.To(eventstore.NewStreamID("order", "812"), eventstore.NoStream, eventstore.EventData{Type: "order.noted", Data: []byte("{}")}))
	livetest.Check(t, err)
	plan := strings.TrimSuffix(strings.Fields(f.run("redrive", f.ids[0].String()))[1], ":")
	otherPlan := "f" + plan[1:]
	expect := commandChecker(t, f.url)
	for _, c := range []struct{ line, typo, nearest string }{
		{"deadletter list --consumer NAME", "order", "consumers: orders"},
		{"deadletter list --consumer NAME -o json", "Quiet", "consumers: quiet"},
		{"deadletter list --consumer NAME --version 2", "orders", "versions: orders v1"},
		{"deadletter list --type NAME", "order.payd", "types: order.paid"},
		{"deadletter list --topic NAME", "biling", "topics: billing"},
		{"deadletter list --group NAME", "abcde", "groups: abcdef"},
		{"deadletter groups --consumer NAME", "order", "consumers: orders"},
		{"deadletter plans --consumer NAME", "order", "consumers: orders"},
		{"deadletter plans NAME", otherPlan, plan},
		{"deadletter cancel NAME", otherPlan, plan},
		{"deadletter redrive --consumer NAME --dry-run", "order", "consumers: orders"},
		{"deadletter discard --consumer NAME --reason r", "order", "consumers: orders"},
		{"retire NAME --reason r", "quite", "consumers: quiet"},
		{"projection show NAME", "order", "projections: orders"},
		{"projection history NAME", "order", "projections: orders"},
		{"projection rebuild NAME --no-wait", "order", "projections: orders"},
		{"saga list NAME", "chekout", "sagas: checkout"},
		{"saga why NAME 1", "chekout", "sagas: checkout"},
		{"saga history NAME 1", "chekout", "sagas: checkout"},
		{"saga plans --saga NAME", "chekout", "sagas: checkout"},
		{"saga plans NAME", otherPlan, "there are no plans"},
		{"saga retry NAME --all-stuck --reason r", "chekout", "sagas: checkout"},
		{"saga retire NAME --reason r", "chekout", "sagas: checkout"},
		{"saga withdraw NAME --newest 1 --reason r", "chekout", "sagas: checkout"},
		{"event list --type NAME", "order.notd", "types: order.noted"},
		{"event list --category NAME", "orde", "categories: order"},
		{"event types NAME", "order.notd", "no event types"},
		{"command list --type NAME", "order.place", "no command types"},
		{"command show NAME", otherPlan, "not found"},
		{"command retry NAME", otherPlan, "not found"},
		{"stream list --category NAME", "orders", "categories: order"},
		{"stream show NAME", "Order-812", "streams: order-812"},
		{"tail -f=false --type order.noted,NAME", "order.notd", "types: order.noted"},
		{"tail -f=false --category NAME", "orde", "categories: order"},
	} {
		wantContains(t, expect(exitRefused, c.nearest, strings.Fields(strings.Replace(c.line, "NAME", c.typo, 1))...), c.typo)
	}
	for _, line := range []string{
		"deadletter list --consumer quiet --version 1", "deadletter list --type order.noted", "deadletter list --topic billing", "deadletter groups --consumer quiet",
		"deadletter plans --consumer quiet", "saga list checkout", "saga plans --saga checkout", "stream list --category order --prefix 9",
	} {
		expect(0, "no ", strings.Fields(line)...)
	}
	for _, name := range []string{"a\x00\xff", strings.Repeat("x", 100_000), "'%_"} {
		if out := expect(exitRefused, "no consumer", "deadletter", "list", "--consumer", name); len(out) > 1000 {
			t.Errorf("got an error of %d bytes, want a short one", len(out))
		}
	}
	expect(1, "--consumer is empty", "deadletter", "plans", "--consumer=")
	expect(1, "--type is empty", "tail", "--type=")
}

func TestNearestNamesComeFirst(t *testing.T) {
	t.Parallel()
	got := browse.Nearest("consumers", "Invoice", strings.Fields("a b c d e voices invoices invoices"))
	if want := "nearest consumers: invoices, voices, c, e, a"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWaitAndReasonFlagsAreConsistent(t *testing.T) {
	t.Parallel()
	waitByDefault := []string{
		"forget", "stream delete", "projection rebuild", "projection switch", "projection rollback", "projection verify", "command retry", "command cancel",
		"tenant move",
	}
	waitOnRequest := []string{
		"deadletter redrive", "deadletter plans", "erasure import", "saga plans", "schedule run",
		"saga retry", "saga answer", "saga cancel", "saga mark", "saga skip", "saga pause", "saga resume",
	}
	// These commands take effect before they return.
	immediate := []string{
		"deadletter discard", "deadletter undo", "deadletter cancel", "projection pause", "projection resume", "projection drop",
		"saga cancel-plan", "saga withdraw", "saga retire", "retire", "tenant suspend", "tenant resume", "command pause", "command resume",
		"schedule pause", "schedule resume", "schedule remove",
	}
	// These commands write no audit record of their own, so a reason would be lost.
	unaudited := []string{"deadletter plans", "saga plans", "erasure import"}
	eachCommand(rootCommand(&settings{}), func(path string, cmd *cobra.Command) {
		if path == "tenant delete" || path == "tenant export" {
			return
		}
		waits := slices.Contains(waitByDefault, path) || slices.Contains(waitOnRequest, path)
		audited := (waits || slices.Contains(immediate, path)) && !slices.Contains(unaudited, path)
		for flag, want := range map[string]bool{"wait": waits, "no-wait": waits, "reason": audited, "actor": audited} {
			if got := cmd.Flag(flag) != nil; got != want {
				t.Fatalf("%q has --%s: got %v, want %v", path, flag, got, want)
			}
		}
		if !waits {
			return
		}
		if got, want := cmd.Flag("wait").DefValue == "true", slices.Contains(waitByDefault, path); got != want {
			t.Errorf("%q waits by default: got %v, want %v", path, got, want)
		}
		if err := cmd.ParseFlags([]string{"--wait", "--no-wait"}); err != nil || rejectConflicts(cmd) == nil {
			t.Errorf("%q: got %v, want --wait and --no-wait to exclude each other", path, err)
		}
	})
}
