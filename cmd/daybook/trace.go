package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
)

func traceCommand(s *settings) *cobra.Command {
	var query browse.TraceQuery
	cmd := &cobra.Command{
		Use:   "trace CORRELATION",
		Short: "Show the events and commands of one request as a tree",
		Long: `Show the sagas, events and queued commands of a correlation ID, each below its cause.
"daybook stream show" prints correlation IDs. For an event without one, give the event's ID.
A saga is listed if it sent one of the commands or has the key of one of the streams.

After "daybook migrate --index-correlations", a trace covers the whole log. Without that index it
scans the newest --scan positions. An incomplete trace says so and prints the --from that continues
it; in JSON, "complete" is false.

The exit code is 2 if nothing in the whole log has the ID.`,
		Example: "  daybook trace request-812\n  daybook trace request-812 --scan 20000000 -o json",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if query.ID = args[0]; query.Scan < 1 {
				return fmt.Errorf("--scan %d: give at least 1 position", query.Scan)
			}
			s.require(browse.TenantNames, query.Tenant)
			return s.withReader(cmd.Context(), query.Limit, func(r browse.Reader) error {
				t, err := r.Trace(cmd.Context(), query)
				if err == nil && t.Complete && len(t.Nodes) == 0 {
					return &exitError{exitRefused, fmt.Errorf("correlation ID %q: not found: copy one from `daybook stream show STREAM`", t.ID)}
				}
				return printResult(s, t, err, printTrace)
			})
		},
	}
	cmd.Flags().Int64Var(&query.From, "from", 0, "first `POSITION` to search")
	cmd.Flags().Int64Var(&query.Scan, "scan", 2_000_000, "positions to search without the index")
	cmd.Flags().IntVar(&query.Limit, "limit", 500, "maximum number of events, and of commands")
	cmd.Flags().StringVar(&query.Tenant, "tenant", "", "only events and commands of the tenant with this `NAME`")
	s.addOutputFlag(cmd)
	return cmd
}

func printTrace(out io.Writer, t browse.Trace, _ time.Time) error {
	for _, s := range t.Sagas {
		printf(out, "saga %s %s is %s\n", s.Name, s.Key, withDetail(s.State, s.Detail))
	}
	if len(t.Sagas) > 0 {
		printLine(out)
	}
	w := newTable(out, "TIME", "EVENT OR COMMAND", "STREAM OR SENDER", "PAYLOAD OR RESULT")
	for _, n := range t.Nodes {
		name, source, detail := n.Type, "to "+n.Target, "-"
		if n.Tenant != "" {
			source += " in tenant " + n.Tenant
		}
		if e := n.Event; e != nil {
			name, source, detail = typeLabel(*e), fmt.Sprintf("%s v%d", e.Stream, e.Version), sanitize(string(e.Payload), 60)
		} else if s := n.Step; s != nil {
			source, detail = withDetail(s.Saga, s.Label()), withDetail(s.State, cmp.Or(s.Reason, n.Note))
		}
		printf(w, "%s\t%s%s %s\t%s\t%s\n", n.At.Format(eventTime), strings.Repeat("  ", n.Level()), n.Kind, name, source, detail)
	}
	if !t.Complete {
		printf(w, "\n%s\n", t.Warning())
	}
	if t.Earlier > 0 {
		printf(w, "earlier: --from %d\n", t.Earlier)
	}
	if t.Later > 0 {
		printf(w, "later: --from %d\n", t.Later)
	}
	return w.Flush()
}

func withDetail(text, detail string) string {
	return strings.TrimSuffix(text+": "+sanitize(detail, 200), ": ")
}
