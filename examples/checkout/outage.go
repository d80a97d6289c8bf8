package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/provider"
)

// maxOutage keeps an outage and the backoff after it within the deadline of the payment step.
const maxOutage = 5 * time.Minute

// outage closes the payment provider's port once, and counts the calls that the workers could not make.
type outage struct {
	length  time.Duration // zero for no outage
	log     io.Writer
	refused atomic.Int64 // calls
	lasted  atomic.Int64 // nanoseconds so far
}

// serve answers requests until stop is called. If run is running, it closes the port when request number n arrives, and
// reopens it later. Call stop only after run has returned.
func (o *outage) serve(l net.Listener, h http.Handler, n int) (stop func() error, run func(context.Context) error) {
	var requests atomic.Int64
	due := make(chan struct{})
	stopServer := serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if o.length > 0 && requests.Add(1) == int64(n) {
			close(due)
			panic(http.ErrAbortHandler) // drops the connection
		}
		h.ServeHTTP(w, r)
	}))
	return func() error { return stopServer() }, func(ctx context.Context) error {
		select {
		case <-due:
		case <-ctx.Done():
			return nil
		}
		err := stopServer()
		if stopServer = func() error { return nil }; err != nil {
			return err
		}
		fmt.Fprintln(o.log, "the payment provider is down")
		if !o.wait(ctx) {
			return nil
		}
		reopened, err := net.Listen("tcp", l.Addr().String())
		if err != nil {
			return fmt.Errorf("restart the payment provider: %w", err)
		}
		stopServer = serve(reopened, h)
		fmt.Fprintln(o.log, "the payment provider is back")
		return nil
	}
}

// wait waits until the outage has lasted its length and has refused a call. It returns false if ctx ends first.
func (o *outage) wait(ctx context.Context) bool {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for began := time.Now(); o.lasted.Load() < int64(o.length) || o.refused.Load() == 0; o.lasted.Store(int64(time.Since(began))) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// Write counts the reports of a worker's [reportingClient].
func (o *outage) Write(reports []byte) (int, error) {
	o.refused.Add(int64(len(reports)))
	return len(reports), nil
}

// String returns the line that is printed at the end of the run.
func (o *outage) String() string {
	lasted := time.Duration(o.lasted.Load())
	if lasted == 0 {
		return "the payment provider had no outage"
	}
	return fmt.Sprintf("the payment provider was down for %s: %s could not connect", lasted.Round(time.Second), pluralize(int(o.refused.Load()), "call"))
}

// reportingClient writes one byte for each call that cannot connect. A worker sends these to its parent process at once,
// because it may be killed at any time.
type reportingClient struct {
	client  *provider.Client
	reports io.Writer
}

func (c reportingClient) Take(ctx context.Context, key string, charge provider.Charge) error {
	return c.report(c.client.Take(ctx, key, charge))
}

func (c reportingClient) Refund(ctx context.Context, key, charge string) (provider.Refund, error) {
	refund, err := c.client.Refund(ctx, key, charge)
	return refund, c.report(err)
}

func (c reportingClient) report(err error) error {
	if e, ok := errors.AsType[*net.OpError](err); ok && e.Op == "dial" {
		_, _ = c.reports.Write([]byte{'\n'}) // fails only if the parent has exited
	}
	return err
}
