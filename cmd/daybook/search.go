package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/placement"
)

// searchResult is what one store has about a key.
type searchResult struct {
	Shard string `json:"shard,omitempty"`
	browse.Overview
}

func searchCommand(s *settings) *cobra.Command {
	var q browse.SearchQuery
	cmd := &cobra.Command{
		Use:   "search KEY",
		Short: "Find the streams, sagas, commands and refusals of a key",
		Long: `Find the streams with a key, the sagas that they have started, and their dead letters, queued
commands and stored refusals. KEY can also be a command's ID or an idempotency key.

Without --tenant or --shard, all tenants and shards are searched. The output says what may be
missing; in JSON, that is "gaps".

Exit codes: 0 found, 1 failed or a shard did not answer, 2 nothing found.`,
		Example: examples(`search 812`, `search order-812 --tenant acme -o json`),
		Args:    namedArgs("KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Text = args[0]
			results, err := s.search(cmd.Context(), q)
			if len(results) == 0 {
				return err
			}
			err = errors.Join(err, printResult(s, results, nil, printSearch))
			if err == nil && !slices.ContainsFunc(results, func(r searchResult) bool { return !r.Empty() }) {
				return &exitError{exitRefused, fmt.Errorf("nothing found for %.200q: give a key, a stream, a command's ID or "+
					"the idempotency key of a command that has run; all are case-sensitive", q.Text)}
			}
			return err
		},
	}
	cmd.Flags().StringVar(&q.Tenant, "tenant", "", "search only the tenant with this `NAME`")
	cmd.Flags().StringVar(&q.After, "after", "", "search only the tenants after this `NAME`")
	s.addOutputFlag(cmd)
	return cmd
}

// search returns a result for each store that has answered, and the errors of the others.
func (s *settings) search(ctx context.Context, q browse.SearchQuery) (results []searchResult, err error) {
	read := func(shard string, r browse.Reader) error {
		o, err := r.OfKey(ctx, q)
		if err == nil {
			results = append(results, searchResult{shard, withGaps(o)})
		}
		return err
	}
	if !s.allShards() || q.Tenant != "" {
		s.require(browse.TenantNames, q.Tenant)
		err = s.withReader(ctx, 1, func(r browse.Reader) error { return read(s.shard, r) })
		return results, err
	}
	err = s.withShards(ctx, func(c *placement.Cluster) (unread error) {
		for _, shard := range c.Names() {
			if err := read(shard, browse.Reader{DB: c.Pools[shard], Schema: s.schema}); err != nil {
				unread = errors.Join(unread, placement.Blame(shard, err))
			}
		}
		return unread
	})
	return results, err
}

// withGaps adds a sentence for each limit that o has reached.
func withGaps(o browse.Overview) browse.Overview {
	for _, gap := range []struct {
		applies bool
		text    string
	}{
		{o.Scope.Next != "", "The search stopped at a tenant. Continue with --after " + o.Scope.Next},
		{o.Partial, "There may be more matches. A search covers 500 categories and shows 100 matches of each kind."},
		{o.MoreOpen, "There may be more waiting or failed commands: see `daybook command list`."},
		{o.MoreFinished, "Only the newest finished commands were searched: see `daybook command list`."},
		{o.Denied != nil, "Commands are left out, because the database role may not read them."},
	} {
		if gap.applies {
			o.Gaps = append(o.Gaps, gap.text)
		}
	}
	return o
}

func printSearch(out io.Writer, results []searchResult, now time.Time) (err error) {
	for _, r := range results {
		if r.Shard != "" && (!r.Empty() || len(r.Gaps) > 0) {
			printf(out, "\nshard %s\n", r.Shard)
		}
		if len(r.Prefixed) > 0 {
			printLine(out, "up to 20 streams that start with this text:")
		}
		if streams := slices.Concat(r.Streams, r.Prefixed); len(streams) > 0 {
			err = printStreams(out, streamList{Streams: streams}, now)
		}
		printOverview(out, r.Overview, now)
	}
	return err
}

// printOverview prints all of o but its streams.
func printOverview(out io.Writer, o browse.Overview, now time.Time) {
	printSection(out, o.Sagas, []string{"SAGA", "KEY", "RUN", "STATE", "STARTED BY"}, func(w io.Writer, s browse.Saga) {
		printf(w, "%s\t%s\t%d\t%s\t%s\n", s.Name, s.Key, s.Run, withDetail(s.State, s.Detail), describeStart(s.Start))
	})
	printSection(out, o.DeadLetters, []string{"DEAD LETTER", "CONSUMER", "STATE", "TYPE", "ERROR"}, func(w io.Writer, l browse.DeadLetter) {
		printf(w, "%s\t%s\t%s\t%s\t%s\n", l.ID, l.Consumer, l.State, l.Type, sanitize(orDash(l.Error), 100))
	})
	if len(o.Commands) > 0 {
		printLine(out)
		printCommands(out, commandadmin.Page{Commands: o.Commands}, now)
	}
	if len(o.Sagas) > 0 {
		printLine(out, "\nA saga's commands that ran without the queue are not listed. `daybook saga why` shows them all.")
	}
	printSection(out, o.Requests, []string{"IDEMPOTENCY KEY", "STORED", "STREAMS", "OUTCOME", "REASON"}, func(w io.Writer, q browse.Request) {
		printf(w, "%s\t%s\t%s\t%s\t%s\n", q.Key, q.At.Format(eventTime), formatList(q.Streams), withDetail(q.State, q.Code), sanitize(orDash(q.Reason), 200))
	})
	for _, gap := range o.Gaps {
		printf(out, "\n%s\n", gap)
	}
}

func describeStart(e browse.StartEvent) string {
	if e.Stream == "" {
		return "-"
	}
	return fmt.Sprintf("%s (%s v%d)", e.Type, e.Stream, e.Version)
}
