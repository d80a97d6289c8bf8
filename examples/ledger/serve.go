package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/api"
)

// Limits of the HTTP server. writeTimeout leaves time to respond after a read has waited 30 s for a read model.
const (
	readHeaderTimeout = 5 * time.Second
	readTimeout       = 15 * time.Second
	writeTimeout      = 50 * time.Second
	idleTimeout       = time.Minute
	maxHeaderBytes    = 32 << 10
	shutdownTimeout   = 1200 * time.Millisecond
)

func (p *program) serveCommand() *cobra.Command {
	var listen string
	command := &cobra.Command{
		Use:   "serve",
		Short: "Serve the HTTP API",
		Long: `Serve the HTTP API until interrupted or terminated.

This process does not update the read models: run "ledger work" beside it. The
response to a post has a Consistency-Token header. A read that sends this token
waits until the balances include the entry. If a response is lost, repeat the
request with the same Idempotency-Key.

  curl -i 127.0.0.1:8080/entries -H 'Idempotency-Key: lunch-31' -H 'Content-Type: application/json' -d '{
    "date": "2025-01-31", "description": "Lunch", "postings": [
      {"account": "expenses:food", "amount": "4.00", "commodity": "EUR"},
      {"account": "assets:cash", "amount": "-4.00", "commodity": "EUR"}]}'
  curl -i 127.0.0.1:8080/balances/assets:cash -H 'Consistency-Token: …'

The page /live shows a balance while it changes.

The API is described at /openapi.yaml. There is no authentication: any client
that can reach the address can post.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			listener, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", listen)
			if err != nil {
				return fmt.Errorf("--listen %q: %w: give an address and a free port, such as 127.0.0.1:8080", listen, err)
			}
			defer listener.Close() // needed only if the server never starts
			return p.withLedger(cmd.Context(), mode{}, func(ctx context.Context, l *ledger) error { return p.serve(ctx, l, listener) })
		},
	}
	command.Flags().StringVar(&listen, "listen", "127.0.0.1:8080", "the `ADDRESS` to listen on")
	return command
}

const (
	// concurrency is the number of requests that may run at once, unless the pool is larger. It exceeds the number of
	// connections, because concurrent commands share their reads and their commit.
	concurrency = 32
	// queueLength is the number of requests that may wait for admission.
	queueLength = 64
)

// newAPI returns the HTTP handler, with an admission gate in front of the command bus.
func (p *program) newAPI(l *ledger, observer eventstore.Observer) (*api.API, error) {
	limit := max(concurrency, int(l.pool.Config().MaxConns))
	gate, err := admission.New(admission.Config{
		Queue: queueLength, MinConcurrency: 2, InitialConcurrency: limit, MaxConcurrency: limit, Observer: observer,
		MaxWaitNormal: p.maxQueueWait,
	})
	if err != nil {
		return nil, err
	}
	return api.New(api.Config{
		Bus: l.app.Bus(), Book: l.book, Store: l.store, DB: l.pool, Gate: gate, Operations: l.app.Queue(), Logger: l.logger,
	})
}

func (p *program) serve(ctx context.Context, l *ledger, listener net.Listener) error {
	if address, ok := listener.Addr().(*net.TCPAddr); ok && !address.IP.IsLoopback() {
		fmt.Fprintln(p.stderr, "ledger: other machines can reach this address, and there is no authentication")
	}
	l.level.Set(slog.LevelInfo) // also log recoveries
	overload := newOverloadLog(l.logger, p.observer)
	defer overload.close()
	handler, err := p.newAPI(l, overload)
	if err != nil {
		return err
	}
	server := &http.Server{
		Handler:           withLivePage(l, handler),
		ReadHeaderTimeout: readHeaderTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(l.logger.Handler(), slog.LevelWarn),
	}
	server.RegisterOnShutdown(handler.Close)
	g, ctx := errgroup.WithContext(ctx)
	server.BaseContext = func(net.Listener) context.Context { return ctx } // shutdown cancels the reads that wait for a read model
	g.Go(func() error {
		fmt.Fprintf(p.stdout, "serving http://%s\n", listener.Addr())
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("serve: %w", err)
		}
		return nil
	})
	g.Go(func() error {
		<-ctx.Done()
		shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		if err := server.Shutdown(shutdownCtx); err != nil {
			_ = server.Close() // the timeout has passed: drop the remaining requests
		}
		return nil
	})
	return g.Wait()
}
