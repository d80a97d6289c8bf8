package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func tagsListCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the tags and unique keys",
		Long: `List the installed tags and unique keys, with their event types, progress and next
step. It shows up to 100 values of each unique key that several streams hold.`,
		Example: examples("tags list", "tags list -o json"),
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return s.runTags(cmd.Context(), nil) },
	}
	s.addOutputFlag(cmd)
	return cmd
}

func tagsCommand(s *settings) *cobra.Command {
	cmd := listingCommand(s, "tags", "List tags and unique keys, and add them to stored events", tagsListCommand)
	cmd.Aliases = []string{"tag"}
	add := func(verb, short, long string, change func(a tagadmin.Admin, ctx context.Context, name string) error) *cobra.Command {
		sub := &cobra.Command{
			Use: verb + " NAME", Short: short, Long: long + "\n\nExit codes: 0 done, 1 failed, 2 refused.",
			Example: examples("tags " + verb + " course"), Args: namedArgs("NAME"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return s.runTags(cmd.Context(), func(a tagadmin.Admin) error { return change(a, cmd.Context(), args[0]) })
			},
		}
		s.addOutputFlag(sub)
		cmd.AddCommand(sub)
		return sub
	}
	add("enforce", "Refuse events that lack a tag or unique key", `Refuse events that lack a tag or unique key. Run this once every process that
appends declares the name. The application's workers then tag the remaining
events, which makes the name ready. The command does not wait for them.`, tagadmin.Admin.Enforce)
	add("relax", "Allow events without a tag or unique key", `Allow events without a tag or unique key, before a rollback or its removal.
Boundaries, claims and look-ups of the name fail until it is enforced again,
which tags all events again.`, tagadmin.Admin.Relax)
	var eventType string
	add("remove", "Delete a tag or unique key that no code declares", `Delete a tag or unique key and its stored values. Relax it first, and deploy code
that does not declare it. The events do not change.`, func(a tagadmin.Admin, ctx context.Context, name string) error {
		return a.Remove(ctx, name, eventType)
	}).Flags().StringVar(&eventType, "type", "", "remove it only from this event `TYPE`")
	return cmd
}

// runTags applies change, unless it is nil, and prints all names.
func (s *settings) runTags(ctx context.Context, change func(tagadmin.Admin) error) error {
	return s.withDatabase(ctx, func(pool *pgxpool.Pool) (err error) {
		admin := tagadmin.Admin{DB: pool, Schema: s.schema}
		list, err := admin.List(ctx)
		if pgsql.IsMissing(err) {
			return errors.New("the schema has no tables for tags: check --database and --schema, or run `daybook migrate`")
		}
		if change != nil {
			if err = change(admin); errors.As(err, new(tagadmin.Refusal)) {
				return &exitError{exitRefused, err}
			} else if err == nil {
				list, err = admin.List(ctx)
			}
		}
		return printResult(s, list, err, s.printTags)
	})
}

func (s *settings) printTags(out io.Writer, list []tagadmin.Status, _ time.Time) error {
	w, line := newFieldList(out)
	if len(list) == 0 {
		printLine(w, "no tags or unique keys are installed")
	}
	for _, t := range list {
		printf(w, "%s %s\n", t.Kind, t.Name)
		line("  types", "%s", formatList(t.Types))
		line("  state", "%s, %d%% of the log tagged", t.State, t.Percent)
		for _, d := range t.Duplicates {
			line("  duplicate", "%s in %s", cmp.Or(d.Value, "(personal)"), formatList(d.Streams))
		}
		if t.Next != "" {
			line("  next", "%s", s.hint(t.Next))
		}
	}
	return w.Flush()
}
