package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/saga"
)

// orderCount returns the number of orders that a test places: 2,000 at full size.
func orderCount() int {
	if exampletest.Factor() >= 1 {
		return 2000
	}
	return 34
}

// The expected explanation of an order that has no carrier. The timeline may have more entries than wantTimeline,
// because the number of payment attempts depends on the load of the machine.
var (
	explanationPattern = regexp.MustCompile(`where is order \d+-\d+\? cancelled: no carrier\n\ncheckout "(\d+-\d+)" was compensated at \d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ, after \S+, because ship was refused \(shipping\.refused\); undone: .+\.\n`)
	timelinePattern    = regexp.MustCompile(`^  \d\d:\d\d:\d\d\.\d{3}  (\S+( again)?)( +(\S+)( .*)?)?$`)
	wantTimeline       = []string{
		"started", "sent reserve", "answered reserve", "sent pay", "answered pay", "sent ship",
		"refused ship", "undo pay", "undone pay", "undo reserve", "undone reserve", "sent compensated",
		"answered compensated", "compensated",
	}
)

// outcomes describes each order of a run and its final status. The key is the order's position in the run.
func (s cli) byPosition(t *testing.T, run int) map[string]string {
	t.Helper()
	books, err := audit.Read(t.Context(), exampletest.Store(t, s.pool))
	if err != nil {
		t.Fatal(err)
	}
	byPosition := map[string]string{}
	for id, o := range books.Orders {
		if position, ok := strings.CutPrefix(id, strconv.Itoa(run)+"-"); ok {
			byPosition[position] = fmt.Sprintf("%+v: %s %s", o.Basket, o.Status, o.Reason)
		}
	}
	return byPosition
}

// Every order finishes, and the audit passes, whether or not workers are killed and the provider goes down. Orders in
// which nobody races with the saga have the same outcomes.
func TestOutcomesAreTheSameUnderChaos(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	pool := exampletest.EmptyDatabase(t) // the program runs the migrations
	s := cli{url: exampletest.URL(pool), pool: pool}
	orders := orderCount()
	first := s.mustRun(t, "-review", "2s", "-orders", strconv.Itoa(orders))
	second := s.mustRun(t, "-chaos", "-outage", "3s", "-review", "2s", "-orders", strconv.Itoa(orders))
	if killed := regexp.MustCompile(`(?m)^[1-9]\d* workers were killed$`); !killed.MatchString(second.stderr) {
		t.Errorf("no worker was killed:\n%s", second.stderr)
	}
	if down := regexp.MustCompile(`(?m)^the payment provider was down for [1-9]\w+: [1-9][\d,]* calls? could not connect$`); !down.MatchString(second.stderr) {
		t.Errorf("no call met the outage:\n%s", second.stderr)
	}
	quiet, chaotic := s.byPosition(t, 1), s.byPosition(t, 2)
	if len(quiet) != orders || len(chaotic) != orders {
		t.Errorf("got %d orders without chaos and %d with it, want %d", len(quiet), len(chaotic), orders)
	}
	for i, o := range basket.GenerateWithSellers(orders, 1) {
		races := slices.Contains([]basket.Review{basket.Approve, basket.ApproveTwice, basket.Reject}, o.Review) ||
			!slices.Contains([]basket.Moment{basket.Never, basket.AfterHandOver, basket.AfterEnd}, o.Cancel) ||
			slices.ContainsFunc(o.Basket.Sellers(), func(name string) bool { return name != basket.SilentSeller && name != basket.LateSeller })
		if position := fmt.Sprintf("%04d", i+1); !races && chaotic[position] != quiet[position] {
			t.Errorf("order %s:\nwithout chaos: %s\nwith chaos:    %s", position, quiet[position], chaotic[position])
		}
	}
	for run, out := range []string{first.stdout, second.stdout} {
		checkOutput(t, run+1, orders, out)
	}
}

func checkOutput(t *testing.T, run, orders int, out string) {
	t.Helper()
	top, rest, found := strings.Cut(out, "audit  ")
	for _, c := range []string{
		`basket: a line is sold out +[1-9]\d* +0 `, `review: approved early +[1-9]`, `review: approved twice +[1-9]`, `review: approved late +[1-9]`,
		`review: rejected +[1-9]\d* +0 `, `review: never +[1-9]\d* +0 `, `cancel: before the reservation +[1-9]\d* +0 `,
		`partial: a line is left out +[1-9]\d* +[1-9]`, `partial: every line is sold out +[1-9]\d* +0 `,
		`seller: accepted +[1-9]`, `seller: sold out +[1-9]`, `seller: silent +[1-9]`, `seller: accepted late +[1-9]`,
		`cancel: after the confirmation +[1-9]\d* +[1-9]\d* +0 +[1-9]`,
	} {
		if !regexp.MustCompile("(?m)^" + c).MatchString(top) {
			t.Errorf("run %d: no line matches %q:\n%s", run, c, top)
		}
	}
	auditPattern := regexp.MustCompile(fmt.Sprintf(`^%s orders, \d+ kinds of items, [\d,]+ charges: nothing is missing or duplicated\n\n`, formatInt(int64(run*orders))))
	if !found || !auditPattern.MatchString(rest) {
		t.Errorf("run %d: unexpected audit line:\n%s", run, rest)
	}
	rest = auditPattern.ReplaceAllString(rest, "")
	sentence := explanationPattern.FindStringIndex(rest)
	if sentence == nil || sentence[0] != 0 {
		t.Fatalf("run %d: unexpected explanation:\n%s", run, rest)
	}
	timeline, diagram, _ := strings.Cut(rest[sentence[1]:], "\n\n")
	checkTimeline(t, timeline)
	if want := diagramHeading + "\n\n" + strings.TrimSpace(saga.Define(checkout.Marketplace(nil, 2*time.Second)).Diagram()) + "\n"; diagram != want {
		t.Errorf("run %d: got diagram\n%s\nwant\n%s", run, diagram, want)
	}
}

func checkTimeline(t *testing.T, timeline string) {
	t.Helper()
	missing := slices.Clone(wantTimeline)
	for text := range strings.Lines(timeline) {
		m := timelinePattern.FindStringSubmatch(strings.TrimSuffix(text, "\n"))
		if m == nil {
			t.Errorf("timeline entry %q has an unexpected format", text)
			continue
		}
		step, _, _ := strings.Cut(m[4], ":") // an item follows the colon
		entry := strings.TrimSpace(m[1] + " " + step)
		if len(missing) > 0 && (entry == missing[0] || m[1] == missing[0]) {
			missing = missing[1:]
		}
	}
	if len(missing) > 0 {
		t.Errorf("the timeline lacks %q:\n%s", missing, timeline)
	}
}

// The next run finishes the orders of an interrupted run. Its audit finds a cent that was refunded at the provider
// only.
func TestResumesAfterInterrupt(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s := newCLI(t)
	const placed = 8
	cmd, out, stderr := s.command(t.Context(), writeOrders(t, slices.Repeat([]string{"ann,cup,1,895,visa,DE"}, placed)...))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.waitForEvents(t, "order.submitted", placed)
	s.waitForEvents(t, "payment.taken", 1)
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err == nil || !strings.Contains(stderr.String(), "interrupted; the next run resumes") {
		t.Fatalf("got %v, want a failure that reports the interrupt:\n%s\n%s", err, out, stderr)
	}
	const refundOneCent = "UPDATE payment_provider.charges SET refunded = refunded + 1 WHERE charge = (SELECT min(charge) FROM payment_provider.webhooks JOIN payment_provider.charges USING (charge))"
	if _, err := s.pool.Exec(t.Context(), refundOneCent); err != nil {
		t.Fatal(err)
	}
	r := s.run(t, writeOrders(t, "ann,sold-out,1,895,visa,DE"))
	// The refunded cent must be the only fault.
	if r.code != 1 || !strings.Contains(r.stderr, "the audit found 1 fault\norder 1-000") || !strings.Contains(r.stderr, "cents held by the provider") {
		t.Errorf("got exit code %d, want 1 and a fault about the refunded cent; stderr:\n%s", r.code, r.stderr)
	}
	if !strings.HasPrefix(r.stdout, "run 2: 1 order\n\noutcome") || strings.Contains(r.stdout, "audit") {
		t.Errorf("want the outcomes of run 2 and no audit line, got\n%s", r.stdout)
	}
	byPosition := s.byPosition(t, 1)
	for position, outcome := range byPosition {
		if !strings.HasSuffix(outcome, ": confirmed ") {
			t.Errorf("order %s: got %s, want confirmed", position, outcome)
		}
	}
	if len(byPosition) != placed {
		t.Errorf("got %d orders from the first run, want %d", len(byPosition), placed)
	}
}
