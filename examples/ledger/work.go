package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
)

func (p *program) workCommand() *cobra.Command {
	from := fromStream
	command := &cobra.Command{
		Use:   "work",
		Short: "Run the relay, the projections and the command dispatcher",
		Long: `Publish events, update the read models and execute queued commands, until
interrupted or terminated.

Run it beside "ledger serve". Several instances may run: they share the work and
take over when one dies. It prints one line when its workers have started, and
logs their later state changes.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := from.check(); err != nil {
				return err
			}
			return p.withLedger(cmd.Context(), mode{reports: from, dispatch: true}, func(ctx context.Context, l *ledger) error {
				p.reportStartup(ctx, l)
				<-ctx.Done()
				return nil
			})
		},
	}
	addSourceFlag(command, &from)
	return command
}

// addSourceFlag adds the --source flag to command.
func addSourceFlag(command *cobra.Command, from *source) {
	command.Flags().StringVar((*string)(from), "source", string(fromStream),
		"the `SOURCE` of the read models: stream (published messages) or log (the event log; nothing is published)")
}

const startupPollInterval = 100 * time.Millisecond

// reportStartup prints one line when all workers have started. It then lowers the log level, so that the workers log
// each later state change. Logging their start-up would repeat that line.
func (p *program) reportStartup(ctx context.Context, l *ledger) {
	ticker := time.NewTicker(startupPollInterval)
	defer ticker.Stop()
	began := p.now()
	parts := l.health(ctx)
	for !workersStarted(parts, p.now().Sub(began)) {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		parts = l.health(ctx)
	}
	l.level.Set(slog.LevelInfo)
	texts := make([]string, len(parts))
	for i, h := range parts {
		texts[i] = h.Component + " " + h.State
	}
	fmt.Fprintf(p.stdout, "working: %s\n", strings.Join(texts, ", "))
}

// workersStarted reports whether all workers are running, or a lease has had time to expire. A worker still on standby
// after that time is the backup of a live process.
func workersStarted(parts []eventstore.Health, elapsed time.Duration) bool {
	return elapsed >= lease+lease/2 || !slices.ContainsFunc(parts, func(h eventstore.Health) bool { return h.State != "running" })
}

// waitForWorkers waits for the workers to start, so that measurements exclude their start-up. The wait is short,
// because workers remain on standby while another process holds their leases.
func (l *ledger) waitForWorkers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for ctx.Err() == nil && !workersStarted(l.health(ctx), 0) {
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// health returns the health of the relay, the projections and the dispatcher, if this process runs them.
func (l *ledger) health(ctx context.Context) []eventstore.Health {
	var parts []eventstore.Health
	for _, h := range slices.Backward(l.app.Health(ctx).Parts) {
		switch h.Component {
		case "relay", "dispatcher":
			parts = append(parts, h)
		case "projections":
			parts = append(parts, h.Parts...)
		}
	}
	return parts
}
