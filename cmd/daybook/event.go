package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/ops/browse"
)

func eventListCommand(s *settings) *cobra.Command {
	var q browse.EventQuery
	var since, until string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List events, newest first",
		Long: `List events, newest first, in the format of "daybook tail". One call searches a
limited part of the log. If events remain, it prints the --before that continues.

Exit codes: 0 done, 1 failed, 2 the type or category does not exist.`,
		Example: examples("event list --type order.placed --since 2h", "event list --category order -o json"),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var sinceErr, untilErr error
			q.Since, sinceErr = browse.ParseTime("--since", since, time.Now())
			q.Until, untilErr = browse.ParseTime("--until", until, time.Now())
			if err := cmp.Or(sinceErr, untilErr); err != nil {
				return err
			}
			s.require(browse.TenantNames, q.Tenant)
			s.require(browse.EventTypeNames, q.Types...)
			s.requireCategories(q.Categories...)
			return s.withReader(cmd.Context(), q.Limit, func(r browse.Reader) error {
				page, err := r.NewestEvents(cmd.Context(), q)
				return printResult(s, page, err, s.printEventPage)
			})
		},
	}
	cmd.Flags().StringSliceVar(&q.Types, "type", nil, "only events of this `TYPE` (repeatable)")
	cmd.Flags().StringSliceVar(&q.Categories, "category", nil, "only streams of this `CATEGORY` (repeatable)")
	cmd.Flags().StringVar(&q.Tenant, "tenant", "", "only events of the tenant with this `NAME`")
	cmd.Flags().StringVar(&since, "since", "", "recorded at or after `TIME`: 2006-01-02T15:04:05Z, or an age such as 2h")
	cmd.Flags().StringVar(&until, "until", "", "recorded before `TIME`")
	cmd.Flags().Int64Var(&q.Before, "before", 0, "start before this `POSITION`")
	cmd.Flags().Int64Var(&q.Scan, "scan", 100_000, "positions to search; an index can reach further")
	cmd.Flags().IntVar(&q.Limit, "limit", 50, "maximum number of events, up to 1000")
	s.addOutputFlag(cmd)
	return cmd
}

func (s *settings) printEventPage(out io.Writer, page browse.EventPage, _ time.Time) (err error) {
	for _, e := range page.Events {
		err = cmp.Or(err, s.printEventLine(e))
	}
	if warning := page.Warning(); warning != "" || len(page.Events) == 0 {
		printLine(out, cmp.Or(warning, "no events"))
	}
	if page.Earlier > 0 {
		printf(out, "more: --before %d\n", page.Earlier)
	}
	return err
}

func eventTypesCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "types [TYPE]",
		Short: "List event types with their versions, fields and consumers",
		Long: `List the event types that applications have declared, or show one. Each has its
categories, its consumers, and the fields of each schema version.

Exit codes: 0 done, 1 failed, 2 the type is not declared.`,
		Example: examples("event types", "event types order.placed -o json"),
		Args:    namedArgs("[TYPE]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.withReader(cmd.Context(), 1, func(r browse.Reader) error {
				types, err := r.EventTypes(cmd.Context())
				if err == nil && len(args) > 0 {
					names := mapSlice(types, func(t browse.EventType) string { return t.Type })
					if types = slices.DeleteFunc(types, func(t browse.EventType) bool { return t.Type != args[0] }); len(types) == 0 {
						return &exitError{exitRefused, fmt.Errorf("no event type %.200q is declared; %s", args[0], browse.Nearest("event types", args[0], names))}
					}
				}
				return printResult(s, types, err, printEventTypes)
			})
		},
	}
	s.addOutputFlag(cmd)
	return cmd
}

func printEventTypes(out io.Writer, types []browse.EventType, _ time.Time) error {
	w, line := newFieldList(out)
	if len(types) == 0 {
		printLine(w, "no event types are declared: App.Migrate and App.Run record them")
	}
	for _, t := range types {
		printLine(w, t.Type)
		line("  categories", "%s", formatList(t.Categories))
		line("  consumers", "%s", formatList(mapSlice(t.Consumers, func(c browse.TypeConsumer) string { return c.Kind + " " + c.Name })))
		for _, v := range t.Versions {
			line(fmt.Sprint("  version ", v.Version), "%s", formatList(mapSlice(v.Fields, func(f browse.Field) string {
				if f.Personal {
					f.Type += " (personal)"
				}
				return f.Name + " " + f.Type
			})))
		}
	}
	return w.Flush()
}
