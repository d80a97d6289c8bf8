// Checkout is a reference application for sagas. It places orders, and a saga takes each basket through stock
// reservation, its sellers' acceptance, review, payment, shipping and notification, or compensates the completed steps.
// Simulated sellers sell out, stay silent or answer late, and customers cancel at random moments. The program prints the
// outcomes, audits stock, money, sellers and cancellations, and explains one order.
//
//	go run ./examples/checkout                     2,000 generated orders
//	go run ./examples/checkout -orders 100 -seed 7
//	go run ./examples/checkout orders.csv          or a .json file
//	go run ./examples/checkout -chaos              kill workers at random, and stop the provider for 30 seconds
//	go run ./examples/checkout -broker             send commands through the broker too
//
// The simulated payment provider is an HTTP service that declines, times out, and answers late or twice. A relay
// publishes every event to a Watermill channel, and the sagas subscribe to it.
//
// This package wires together the following packages, each of which can be read alone:
//
//	order, stock, payment, shipping    the aggregates
//	seller                             the aggregate for one seller's part of an order
//	checkout                           the saga and its calls to the provider
//	shop                               command handlers, the webhook endpoint and "where is my order?"
//	provider                           the payment provider and its client
//	basket                             generates or reads the orders
//	audit                              reconciles stock and money
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/basket"
)

func main() {
	p := program{stdout: os.Stdout, stderr: os.Stderr, executable: os.Executable}
	os.Exit(p.run(context.Background(), os.Args[1:]))
}

// program is one invocation of the command.
type program struct {
	stdout io.Writer // results
	stderr io.Writer // progress and errors
	// executable returns the path of this program, which -chaos starts as its workers.
	executable func() (string, error)
}

// settings holds the flags and the file argument.
type settings struct {
	orderCount   int
	seed         int64
	chaos        bool
	outageLength time.Duration // zero without -chaos
	reviewWithin time.Duration
	broker       bool
	verbose      bool
	file         string
}

const usage = `usage: checkout [-orders N] [-seed N] [-chaos [-outage TIME]] [-review TIME] [-broker] [-v] [FILE]

Checkout places N generated orders, or those of a .csv or .json file, and runs a
saga for each. DAYBOOK_DATABASE_URL names the database. Each run also finishes
the orders of earlier runs that were interrupted.
`

// workCommand, as the first argument, runs the program as one of the workers that -chaos starts.
const workCommand = "work"

// run executes the command and returns its exit code: 0 on success, 1 on failure and 2 for invalid arguments.
func (p *program) run(ctx context.Context, args []string) int {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	var err error
	if len(args) == 3 && args[0] == workCommand {
		err = p.work(ctx, args[1], args[2])
	} else {
		var s settings
		if s, err = p.parse(args); errors.Is(err, flag.ErrHelp) {
			return 0
		} else if err != nil {
			fmt.Fprintf(p.stderr, "checkout: %v\n\n%s", err, usage)
			return 2
		}
		err = p.checkout(ctx, s)
	}
	if err != nil && ctx.Err() != nil {
		fmt.Fprintln(p.stderr, "checkout: interrupted; the next run resumes the unfinished orders")
		return 1
	}
	if err != nil {
		fmt.Fprintln(p.stderr, "checkout:", err)
		return 1
	}
	return 0
}

func (p *program) parse(args []string) (s settings, err error) {
	flags := flag.NewFlagSet("checkout", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.IntVar(&s.orderCount, "orders", 2000, "number of `orders` to generate")
	flags.Int64Var(&s.seed, "seed", 1, "random seed: the same `number` gives the same orders")
	flags.BoolVar(&s.chaos, "chaos", false, "run the workers as child processes and kill them at random")
	flags.DurationVar(&s.outageLength, "outage", 30*time.Second, "with -chaos, the `time` for which the payment provider refuses connections; 0 for no outage")
	flags.DurationVar(&s.reviewWithin, "review", 10*time.Second, "the `time` for which a large order waits for its review, and any order for a seller")
	flags.BoolVar(&s.broker, "broker", false, "send commands through the broker, like events")
	flags.BoolVar(&s.verbose, "v", false, "print the workers' logs")
	err = flags.Parse(args)
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(p.stdout, "%s\n", usage)
		flags.SetOutput(p.stdout)
		flags.PrintDefaults()
	}
	switch {
	case err != nil:
	case flags.NArg() > 1:
		err = fmt.Errorf("got %d arguments: pass at most one file, after the flags", flags.NArg())
	case s.orderCount < 1 || s.orderCount > 100_000:
		err = fmt.Errorf("-orders %d is out of range: use 1 to 100,000", s.orderCount)
	case s.outageLength < 0 || s.outageLength > maxOutage:
		err = fmt.Errorf("-outage %s is out of range: use 0 to %s", s.outageLength, maxOutage)
	case s.reviewWithin < time.Second || s.reviewWithin > time.Hour:
		err = fmt.Errorf("-review %s is out of range: use 1s to 1h", s.reviewWithin)
	}
	if !s.chaos {
		s.outageLength = 0
	}
	s.file = flags.Arg(0)
	return s, err
}

// loadOrders reads the orders from the file, or generates them if there is none.
func (s settings) loadOrders(stderr io.Writer) ([]basket.Order, error) {
	if s.file == "" {
		return basket.GenerateWithSellers(s.orderCount, uint64(s.seed)), nil
	}
	return basket.ReadOrdersWith(s.file, func(warning string) { fmt.Fprintf(stderr, "checkout: warning: %s: %s\n", s.file, warning) })
}
