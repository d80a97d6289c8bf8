// Orders is a reference application for read models. It replays an order log as commands on orders, items and packages,
// and reports from read models that can be rebuilt while they are in use.
//
//	go run ./examples/orders import examples/orders/testdata/orders.csv
//	go run ./examples/orders rebuild
//	go run ./examples/orders report --before 2025-03-15T00:00:00Z -o json
//	go run ./examples/orders revenue -o csv
//	go run ./examples/orders index --meilisearch http://127.0.0.1:7700
package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/shared/database"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := new(program).command().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "orders:", err)
		os.Exit(1)
	}
}

// program is one invocation of the command.
type program struct {
	schema, before, output string // flags
	meilisearch            string
	resend                 bool

	// Only tests set these.
	url      string
	observer eventstore.Observer
}

func (p *program) command() *cobra.Command {
	root := &cobra.Command{
		Use: "orders", SilenceErrors: true, SilenceUsage: true,
		Long: "Import an order log and report on it.\n\nDAYBOOK_DATABASE_URL names the database.",
	}
	root.CompletionOptions.HiddenDefaultCmd = true
	root.PersistentFlags().StringVar(&p.schema, "schema", defaultSchema, "PostgreSQL schema of the event store")
	root.PersistentFlags().StringVar(&p.meilisearch, "meilisearch", "", "address of a Meilisearch server that gets the orders; $"+keyVariable+" is its key")
	index := &cobra.Command{Use: "index", Short: "Bring the Meilisearch index up to date", Args: cobra.NoArgs, RunE: p.index}
	index.Flags().BoolVar(&p.resend, "resend", false, "send all orders again, as for a new server")
	report := &cobra.Command{Use: "report", Short: "Print totals", Args: cobra.NoArgs, RunE: p.report}
	report.Flags().StringVar(&p.before, "before", "", "count only events before this RFC 3339 time")
	report.Flags().StringVarP(&p.output, "output", "o", "text", "text or json")
	revenue := &cobra.Command{Use: "revenue", Short: "Print the value of the orders placed per UTC day", Args: cobra.NoArgs, RunE: p.revenue}
	revenue.Flags().StringVarP(&p.output, "output", "o", "text", "text, csv or json")
	root.AddCommand(report, revenue, index,
		&cobra.Command{Use: "import FILE", Short: "Replay a CSV order log", RunE: p.importFile},
		&cobra.Command{Use: "rebuild", Short: "Rebuild the read models", Args: cobra.NoArgs, RunE: p.rebuild},
		&cobra.Command{Use: "work", Short: "Run the projection workers until interrupted", Args: cobra.NoArgs, RunE: p.work})
	return root
}

// run runs the projection workers until task returns.
func (p *program) run(cmd *cobra.Command, task func(context.Context, *shop) error) error {
	ctx := cmd.Context()
	if p.url == "" {
		url, err := database.Find(ctx, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		p.url = url
	}
	pool, err := database.Connect(ctx, p.url, nil)
	if err != nil {
		return err
	}
	defer pool.Close()
	s := newShop(pool, daybook.Config{
		Schema: cmp.Or(p.schema, defaultSchema), Roles: []daybook.Role{daybook.Projections}, Observer: p.observer,
		Lease:  3 * time.Second, // how long the next command waits if this one is killed
		Logger: slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if p.meilisearch != "" {
		index, err := newSearchIndex(p.meilisearch, s.orders.StoreSchema)
		if err != nil {
			return err
		}
		s.mirrorTo(index)
	}
	if err := s.app.Migrate(ctx); err != nil { // in production, a deployment step
		return err
	}
	return s.app.Run(ctx, func(ctx context.Context) error { return task(ctx, s) })
}

func (p *program) importFile(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return fmt.Errorf("import takes one file, not %d: use orders import FILE", len(args))
	}
	file, err := os.Open(args[0])
	if err != nil {
		return err
	}
	defer file.Close()
	commands, err := readLog(file, func(warning string) { cmd.PrintErrf("orders: warning: %s: %s\n", file.Name(), warning) })
	if err != nil {
		return fmt.Errorf("%s: %w (nothing was imported)", file.Name(), err)
	}
	return p.run(cmd, func(ctx context.Context, s *shop) error {
		imported, err := s.replay(ctx, commands)
		if err != nil {
			return fmt.Errorf("%s: %w (stopped after %d new rows; the next import skips them)", file.Name(), err, imported)
		}
		fmt.Fprintf(cmd.OutOrStdout(), "%d rows imported, %d already present\n", imported, len(commands)-imported)
		return s.app.WaitIdle(ctx)
	})
}

func (p *program) report(cmd *cobra.Command, _ []string) error {
	if p.output != "text" && p.output != "json" {
		return fmt.Errorf("--output %q is unknown: use text or json", p.output)
	}
	include := func(time.Time) bool { return true }
	if cmd.Flags().Changed("before") {
		limit, err := time.Parse(time.RFC3339, p.before)
		if err != nil {
			return fmt.Errorf("--before %q is not an RFC 3339 time: write it as 2025-03-15T00:00:00Z", p.before)
		}
		include = func(t time.Time) bool { return t.Before(limit) }
	}
	return p.run(cmd, func(ctx context.Context, s *shop) error {
		totals, err := s.report(ctx, include)
		if err != nil {
			return err
		}
		if p.output == "json" {
			return json.NewEncoder(cmd.OutOrStdout()).Encode(totals)
		}
		for _, name := range slices.Sorted(maps.Keys(totals)) {
			fmt.Fprintf(cmd.OutOrStdout(), "%-24s %12v\n", name, totals[name])
		}
		return nil
	})
}

func (p *program) revenue(cmd *cobra.Command, _ []string) error {
	format, ok := map[string]string{"text": "%-10s %14s\n", "csv": "%s,%s\n"}[p.output]
	if !ok && p.output != "json" {
		return fmt.Errorf("--output %q is unknown: use text, csv or json", p.output)
	}
	return p.run(cmd, func(ctx context.Context, s *shop) error {
		days, err := s.revenueByDay(ctx)
		if err != nil {
			return err
		}
		if p.output == "json" {
			return json.NewEncoder(cmd.OutOrStdout()).Encode(days)
		}
		out := bufio.NewWriter(cmd.OutOrStdout())
		fmt.Fprintf(out, format, "day", "value")
		for _, d := range days {
			fmt.Fprintf(out, format, d.Day, d.Value)
		}
		return out.Flush()
	})
}

func (p *program) rebuild(cmd *cobra.Command, _ []string) error {
	return p.run(cmd, func(ctx context.Context, s *shop) error { return s.rebuild(ctx, cmd.OutOrStdout()) })
}

func (p *program) index(cmd *cobra.Command, _ []string) error {
	if p.meilisearch == "" {
		return errors.New("--meilisearch is missing: give the server's address, such as http://127.0.0.1:7700")
	}
	return p.run(cmd, func(ctx context.Context, s *shop) error {
		if err := s.fillIndex(ctx, p.resend); err != nil {
			return err
		}
		fmt.Fprintln(cmd.OutOrStdout(), "the index is up to date")
		return nil
	})
}

func (p *program) work(cmd *cobra.Command, _ []string) error {
	return p.run(cmd, func(ctx context.Context, _ *shop) error {
		<-ctx.Done()
		return nil
	})
}
