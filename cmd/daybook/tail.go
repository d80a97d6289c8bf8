package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

func tailCommand(s *settings) *cobra.Command {
	var query browse.TailQuery
	var after int64
	cmd := &cobra.Command{
		Use:   "tail",
		Short: "Print the newest events and wait for more",
		Long: `Print the newest events, then each new event until you press Ctrl-C.

Each line has the position, time, stream, version, type and the start of the payload.
With -o json, each line is one complete event. Personal fields print as "[encrypted]".

Events appear in log order and none is skipped. An open transaction that has appended delays all
later events; "daybook status" names it. If the connection is lost, the command fails and prints
the position to resume after. With --tenant, it also fails once the tenant has moved or is deleted.

--last searches the newest million events. To search the whole log, use --after 0.

The exit code is 2 if a type or category does not exist. With --follow, the command warns at once
and keeps waiting; it fails only if the name is still unknown when you press Ctrl-C.`,
		Example: "  daybook tail --category order\n  daybook tail -n 50 --follow=false\n  daybook tail --after 0 --type order.placed -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if query.Last < 0 {
				return fmt.Errorf("--last %d: give a number of events, or 0 for new events only", query.Last)
			}
			if cmd.Flags().Changed("after") {
				query.After = &after
			}
			if len(query.Types)+len(query.Categories) > 0 || query.Tenant != "" {
				query.NoMatch = func() { s.printNoMatch(query) }
			}
			s.require(browse.EventTypeNames, query.Types...)
			s.require(browse.TenantNames, query.Tenant)
			s.requireCategories(query.Categories...)
			ctx, names := cmd.Context(), s.required
			if query.Follow { // the first event with such a name may be the one to wait for
				s.required = nil
			}
			return s.withStore(ctx, func(pool *pgxpool.Pool, store *pgstore.Store) error {
				var unknown error
				if query.Follow {
					if unknown = s.checkNames(ctx, pool, names, nil); unknown != nil {
						printf(s.errOut, "Warning: %v. Waiting for new events.\n", unknown)
						query.NoMatch = nil
					}
				}
				reached, err := browse.Reader{DB: pool, Schema: s.schema}.Tail(ctx, store, query, s.printEventLine)
				if query.Follow && ctx.Err() != nil {
					if unknown != nil {
						return s.checkNames(context.WithoutCancel(ctx), pool, names, nil)
					}
					return nil
				} else if err != nil && reached >= 0 {
					return fmt.Errorf("%w\nto resume, use --after %d", err, reached)
				}
				return err
			})
		},
	}
	cmd.Flags().StringSliceVar(&query.Categories, "category", nil, "only streams of this `CATEGORY` (repeatable)")
	cmd.Flags().StringSliceVar(&query.Types, "type", nil, "only events of this `TYPE` (repeatable)")
	cmd.Flags().StringVar(&query.Tenant, "tenant", "", "only events of the tenant with this `NAME`")
	cmd.Flags().IntVarP(&query.Last, "last", "n", 10, "start with the last `N` events")
	cmd.Flags().Int64Var(&after, "after", 0, "start after this `POSITION` instead")
	cmd.Flags().BoolVarP(&query.Follow, "follow", "f", true, "wait for new events")
	exclude(cmd, "last", []string{"after"}, "give one of them")
	s.addOutputFlag(cmd)
	return cmd
}

func (s *settings) printNoMatch(q browse.TailQuery) {
	filter, searched := "", "among the newest million"
	if len(q.Types) > 0 {
		filter += " " + safetext.Command("--type %s", strings.Join(q.Types, ","))
	}
	if len(q.Categories) > 0 {
		filter += " " + safetext.Command("--category %s", strings.Join(q.Categories, ","))
	}
	if q.Tenant != "" {
		filter += " " + safetext.Command("--tenant %s", q.Tenant)
	}
	if q.After != nil {
		searched = fmt.Sprint("after position ", *q.After)
	}
	printf(s.errOut, s.hint("No event %s matches%s.\nCheck the spelling: `daybook tail` without a filter shows the names in use.\n"), searched, filter)
	if q.Follow {
		printLine(s.errOut, "Waiting for new events.")
	}
}

func (s *settings) printEventLine(e browse.Event) error {
	if s.json {
		line, err := json.Marshal(e)
		if err == nil {
			err = printLine(s.out, browse.PrintableJSON(line))
		}
		return err
	}
	return printf(s.out, "%s  %s  %s v%d  %s  %s\n", e.Position, e.RecordedAt.Format(eventTime), e.Stream, e.Version, typeLabel(e), sanitize(string(e.Payload), 200))
}
