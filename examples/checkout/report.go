package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shop"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// outcomes lists the cancellation reasons in print order. The empty reason means confirmed.
var outcomes = []struct{ reason, text string }{
	{"", "confirmed"},
	{checkout.OutOfStock, "cancelled: " + checkout.OutOfStock},
	{checkout.NotAccepted, "cancelled: " + checkout.NotAccepted},
	{checkout.Rejected, "cancelled: " + checkout.Rejected},
	{checkout.NotReviewed, "cancelled: " + checkout.NotReviewed},
	{checkout.Declined, "cancelled: " + checkout.Declined},
	{checkout.NoAnswer, "cancelled: " + checkout.NoAnswer},
	{checkout.NoCarrier, "cancelled: " + checkout.NoCarrier},
	{checkout.Withdrawn, "cancelled: " + checkout.Withdrawn},
}

// report prints the outcomes of this run and audits all runs. If the audit passes, it explains one cancelled order and
// prints the saga's diagram. Otherwise it returns the faults as an error.
func (r *checkoutRun) report(ctx context.Context, books *audit.Books) error {
	bookings, err := r.provider.Bookings(ctx)
	if err != nil {
		return err
	}
	prefix := r.orderIDPrefix()
	books.ReviewWithin = r.reviewWithin
	stuck, err := r.reportOutcomes(ctx, books)
	if err != nil {
		return err
	}
	printCases(r.stdout, books.Cases(prefix))
	fmt.Fprintf(r.stdout, "\nall runs, %s so far: %s\n\n", formatInt(r.number), pluralize(len(books.Orders), "order"))
	printTotals(r.stdout, books, bookings)
	if stuck > 0 { // unexpected: waitSettled saw all sagas finish
		return fmt.Errorf("%s got stuck", pluralize(stuck, "order"))
	}
	if faults := append(books.Faults(bookings), books.Surprises(prefix)...); len(faults) > 0 {
		return auditError(faults)
	}
	fmt.Fprintf(r.stdout, "audit  %s, %s of items, %s: nothing is missing or duplicated\n",
		pluralize(len(books.Orders), "order"), pluralize(len(books.Items), "kind"), pluralize(len(bookings), "charge"))
	if err := r.explainCancelledOrder(ctx, books, prefix); err != nil {
		return err
	}
	fmt.Fprintf(r.stdout, "\n%s\n\n%s\n", diagramHeading, strings.TrimSpace(saga.Define(checkout.Marketplace(nil, r.reviewWithin)).Diagram()))
	return nil
}

const diagramHeading = "the checkout saga as a Mermaid diagram (GitHub and https://mermaid.live render it):"

// orderIDPrefix returns the prefix of this run's order IDs. An order's ID is also the key of its saga.
func (r *checkoutRun) orderIDPrefix() string { return fmt.Sprintf("%d-", r.number) }

// reportOutcomes prints the outcome table of this run and returns the number of stuck orders.
func (r *checkoutRun) reportOutcomes(ctx context.Context, books *audit.Books) (int, error) {
	stuck, err := r.sumStuckOrders(ctx, books)
	if err != nil {
		return 0, err
	}
	fmt.Fprintf(r.stdout, "run %d: %s\n\n", r.number, pluralize(len(r.orders), "order"))
	printOutcomes(r.stdout, books.Outcomes(r.orderIDPrefix()), stuck)
	return stuck.Orders, nil
}

// sumStuckOrders sums the orders of this run whose sagas need an operator.
func (r *checkoutRun) sumStuckOrders(ctx context.Context, books *audit.Books) (sum audit.Outcome, err error) {
	f := admin.Filter{Saga: checkout.Name, Stuck: true}
	for {
		page, err := admin.List(ctx, r.pool, f)
		if err != nil {
			return sum, err
		}
		for _, s := range page.Sagas {
			if !strings.HasPrefix(s.Key, r.orderIDPrefix()) {
				continue
			}
			quantity, cents := books.Orders[s.Key].Basket.Total()
			sum.Orders++
			sum.Items += int(quantity)
			sum.Cents += cents
		}
		if f.After = page.Next; f.After == "" {
			return sum, nil
		}
	}
}

func printOutcomes(out io.Writer, sums map[string]audit.Outcome, stuck audit.Outcome) {
	const line = "%-38s %8s %8s %14s\n"
	fmt.Fprintf(out, line, "outcome", "orders", "items", "money")
	for _, o := range outcomes {
		if sum := sums[o.reason]; sum.Orders > 0 {
			fmt.Fprintf(out, line, o.text, formatInt(int64(sum.Orders)), formatInt(int64(sum.Items)), formatCents(sum.Cents))
		}
	}
	fmt.Fprintf(out, line, "stuck", formatInt(int64(stuck.Orders)), formatInt(int64(stuck.Items)), formatCents(stuck.Cents))
}

func printCases(out io.Writer, cases []audit.Case) {
	const line = "%-38s %8s %10s %10s %9s\n"
	fmt.Fprintf(out, "\n"+line, "case", "orders", "confirmed", "cancelled", "too late")
	for _, c := range cases {
		fmt.Fprintf(out, line, c.Name, formatInt(c.Orders), formatInt(c.Confirmed), formatInt(c.Cancelled), formatInt(c.TooLate))
	}
}

func printTotals(out io.Writer, books *audit.Books, bookings []provider.Booking) {
	t := books.Totals()
	var refunded int64
	for _, b := range bookings {
		refunded += b.Refunded
	}
	fmt.Fprintf(out, "stock  %s received = %s available + %s reserved + %s shipped\n",
		formatInt(t.Received), formatInt(t.Available), formatInt(t.Reserved), formatInt(t.Shipped))
	fmt.Fprintf(out, "money  %s taken = %s refunded + %s of confirmed orders\n",
		formatCents(t.Taken), formatCents(refunded), formatCents(t.Confirmed))
	if s := books.SellerTotals(); s.Parts > 0 {
		fmt.Fprintf(out, "parts  %s of sellers = %s kept + %s undone + %s late + %s silent + %s sold out + %s not asked; %s valid\n",
			formatInt(s.Parts), formatInt(s.Kept), formatInt(s.Undone), formatInt(s.Late), formatInt(s.Silent), formatInt(s.SoldOut),
			formatInt(s.NotAsked), pluralize(int(s.Labels), "label"))
	}
}

// maxFaultsShown limits the faults that auditError lists.
const maxFaultsShown = 20

func auditError(faults []string) error {
	text := "the audit found " + pluralize(len(faults), "fault")
	if len(faults) > maxFaultsShown {
		text += fmt.Sprintf("; the first %d are:", maxFaultsShown)
		faults = faults[:maxFaultsShown]
	}
	return errors.New(text + "\n" + strings.Join(faults, "\n"))
}

// explainCancelledOrder prints what the customer and an operator see of one cancelled order. It prefers a small order
// that got far.
func (r *checkoutRun) explainCancelledOrder(ctx context.Context, books *audit.Books, prefix string) error {
	var id string
	var fewest int64 // items of that order
	for _, reason := range []string{checkout.NoCarrier, checkout.NoAnswer, checkout.Declined, checkout.Withdrawn, checkout.OutOfStock} {
		for _, candidate := range slices.Sorted(maps.Keys(books.Orders)) {
			o := books.Orders[candidate]
			if quantity, _ := o.Basket.Total(); strings.HasPrefix(candidate, prefix) && o.Reason == reason && (id == "" || quantity < fewest) {
				id, fewest = candidate, quantity
			}
		}
		if id != "" {
			break
		}
	}
	if id == "" {
		return nil // all were confirmed
	}
	e, err := admin.Explain(ctx, r.pool, checkout.Name, id)
	if err != nil {
		return err
	}
	where, err := shop.WhereIs(ctx, r.app, id)
	if err != nil {
		return err
	}
	fmt.Fprintf(r.stdout, "\nwhere is order %s? %s\n", id, where)
	fmt.Fprintf(r.stdout, "\n%s\n", e.Sentence)
	for _, entry := range e.Timeline {
		line := fmt.Sprintf("%s  %-11s  %-16s  %s", entry.At.UTC().Format("15:04:05.000"), entry.Kind, entry.Step, entry.Text)
		fmt.Fprintf(r.stdout, "  %s\n", strings.TrimSpace(line))
	}
	return nil
}

// pluralize formats n with a regular noun: "1 order", "2,000 orders".
func pluralize(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return formatInt(int64(n)) + " " + noun
}

// formatInt formats n with commas as thousands separators.
func formatInt(n int64) string {
	if n < 0 {
		return "-" + formatInt(-n)
	}
	text := strconv.FormatInt(n, 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// formatCents formats an amount with two decimals: 123456 becomes "1,234.56".
func formatCents(cents int64) string {
	if cents < 0 {
		return "-" + formatCents(-cents)
	}
	return fmt.Sprintf("%s.%02d", formatInt(cents/100), cents%100)
}
