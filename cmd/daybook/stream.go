package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

const (
	eventTime      = "2006-01-02T15:04:05.000Z07:00"
	maxBrowseLimit = 10_000
)

// withReader validates limit and calls f with a reader of the log. The reader needs only the SELECT privilege, so it
// also works on a standby or a restored copy.
func (s *settings) withReader(ctx context.Context, limit int, f func(browse.Reader) error) error {
	if limit < 1 || limit > maxBrowseLimit {
		return fmt.Errorf("--limit %d: give a number from 1 to %d", limit, maxBrowseLimit)
	}
	if err := pgsql.CheckSchema(s.schema); err != nil {
		return err
	}
	err := s.withDatabase(ctx, func(pool *pgxpool.Pool) error { return f(browse.Reader{DB: pool, Schema: s.schema}) })
	if pgsql.IsMissing(err) {
		return fmt.Errorf("no Daybook store in schema %q: check --database and --schema, or run `daybook migrate`", s.schema)
	}
	return err
}

// requireCategories is like require, but leaves a name with a dash to the reader, which explains that mistake.
func (s *settings) requireCategories(names ...string) {
	s.require(browse.CategoryNames, slices.DeleteFunc(slices.Clone(names), func(name string) bool { return strings.Contains(name, "-") })...)
}

// addStreamTenantFlag adds the flag that [settings.storedStream] applies.
func addStreamTenantFlag(cmd *cobra.Command) {
	cmd.Flags().String("tenant", "", "the stream belongs to the tenant with this `NAME`, so its ID needs no tenant")
}

// storedStream returns the stored name of a stream of the tenant that --tenant names. It leaves a name as it is if that
// has the tenant already, or is invalid.
func (s *settings) storedStream(name string) string {
	stream, err := eventstore.ParseStreamID(name)
	if err != nil || s.tenant == "" || tenancy.OfKey(name) == s.tenant {
		return name
	}
	return stream.InTenant(s.tenant).String()
}

func streamCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "stream",
		Aliases: []string{"streams"},
		Short:   "List streams, show their events, and delete them",
		Long:    "A stream holds the events of one entity. Its ID is a category, a dash and a key: order-812.",
		Example: "  daybook stream list --category order\n  daybook stream show order-812",
		Args:    cobra.NoArgs,
		RunE:    showHelp,
	}
	cmd.AddCommand(streamListCommand(s), streamShowCommand(s), streamDeleteCommand(s))
	return cmd
}

type streamList struct {
	Streams []browse.Stream `json:"streams"`
	Next    string          `json:"next,omitempty"`
}

func streamListCommand(s *settings) *cobra.Command {
	var filter browse.StreamFilter
	var p paging
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List streams with their last event",
		Long:    "List streams in the byte order of their IDs. Filters are case-sensitive.",
		Example: "  daybook stream list --category order\n  daybook stream list --prefix order-8 -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s.require(browse.TenantNames, filter.Tenant)
			s.requireCategories(filter.Category)
			return s.withReader(cmd.Context(), p.limit, func(r browse.Reader) error {
				streams, next, err := r.Streams(cmd.Context(), filter, p.after, p.limit)
				if err == nil && len(streams) == 0 && filter.Prefix != "" && filter.Tenant == "" {
					if hasTenants, _ := tenantsql.HasTenants(cmd.Context(), r.DB, r.Schema); hasTenants { // only a hint
						printLine(s.errOut, "Stored keys start with their tenant. Add --tenant, or let `daybook stream show order-812` search all tenants.")
					}
				}
				return printResult(s, streamList{streams, next}, err, printStreams)
			})
		},
	}
	cmd.Flags().StringVar(&filter.Category, "category", "", "only streams of this `CATEGORY`")
	cmd.Flags().StringVar(&filter.Prefix, "prefix", "", "only IDs that start with `TEXT`; with --category, only keys that do")
	cmd.Flags().StringVar(&filter.Tenant, "tenant", "", "only streams of the tenant with this `NAME`")
	p.addFlags(cmd, "maximum number of streams")
	s.addOutputFlag(cmd)
	return cmd
}

func printStreams(out io.Writer, list streamList, _ time.Time) error {
	if len(list.Streams) == 0 {
		return printLine(out, "no streams")
	}
	w := newTable(out, "STREAM", "EVENTS", "LAST EVENT", "RECORDED", "STATE")
	for _, s := range list.Streams {
		recorded := s.LastAt.Format(eventTime)
		if s.EventsRemoved() {
			s.Version, recorded = 0, "-"
		}
		printf(w, "%s\t%d\t%s\t%s\t%s\n", s.ID, s.Version, orDash(s.LastType), recorded, sanitize(orDash(s.Lifecycle()), 200))
	}
	if list.Next != "" {
		printf(w, "more: %s\n", safetext.Command("--after %s", list.Next))
	}
	return w.Flush()
}

type streamEvents struct {
	browse.Stream
	Events  []browse.Event  `json:"events"`
	Next    int64           `json:"next,omitempty"`
	Related browse.Overview `json:"related,omitzero"`
}

func streamShowCommand(s *settings) *cobra.Command {
	var after int64
	var limit int
	var withRelated bool
	cmd := &cobra.Command{
		Use:   "show STREAM",
		Short: "Show a stream's events, payloads and metadata",
		Long: `Show the events of a stream as they are stored, oldest first. Upcasters do not run.
A schema version above 1 follows the type: order.paid (schema 2).

Payloads print as JSON. Personal fields print as "[encrypted]". Bytes print as a string if they are
readable text, as a UUID or {"$decimal": ...} if they look like one, and otherwise as {"$hex": ...}.
Text output shortens a payload over 64 KiB; -o json prints all of it.

With --related, the stream's sagas, dead letters, queued commands and stored refusals follow its
events. In a long stream, sagas are looked up around the version --after, or else among the last
events.

A page ends at --limit events or 4 MiB. The exit code is 2 if the stream has no events.`,
		Example: "  daybook stream show order-812\n  daybook stream show order-812 -o json | jq '.events[].payload'",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if after < 0 {
				return fmt.Errorf("--after %d: give a version, or 0 for the start", after)
			}
			name := s.storedStream(args[0])
			s.require(browse.TenantNames, s.tenant)
			s.suggest(browse.StreamNames, name)
			if err := s.findShard(cmd.Context(), s.ownedStream(name)); err != nil {
				return err
			}
			return s.withReader(cmd.Context(), limit, func(r browse.Reader) error {
				var stream browse.Stream
				err := s.readOwned(cmd.Context(), r.DB, s.ownedStream(name), func(stored string) (err error) {
					if stream, err = r.Stream(cmd.Context(), stored); errors.Is(err, browse.ErrNotFound) {
						return &exitError{exitRefused, fmt.Errorf("%w: see `daybook stream list`", err)}
					}
					return err
				})
				if err != nil {
					return err
				}
				events, next, err := r.Events(cmd.Context(), stream, after, limit)
				var related browse.Overview
				if err == nil && withRelated {
					related, err = r.OfStream(cmd.Context(), stream, after)
					related.Streams = nil
					related = withGaps(related)
				}
				return printResult(s, streamEvents{stream, events, next, related}, err, printStream)
			})
		},
	}
	cmd.Flags().Int64Var(&after, "after", 0, "start after this `VERSION`")
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of events")
	cmd.Flags().BoolVar(&withRelated, "related", false, "also list the stream's sagas, dead letters, queued commands and refusals")
	addStreamTenantFlag(cmd)
	s.addOutputFlag(cmd)
	return cmd
}

func printStream(out io.Writer, s streamEvents, now time.Time) error {
	err := printf(out, "%s is at version %d\n", s.ID, s.Version)
	if state := s.Lifecycle(); state != "" {
		printf(out, "state: %s\n", state)
	}
	for _, e := range s.Events {
		printf(out, "\nv%d  %s  %s  position %s\n", e.Version, typeLabel(e), e.RecordedAt.Format(eventTime), e.Position)
		for _, f := range [][2]string{{"id", e.ID.String()}, {"correlation", e.CorrelationID}, {"causation", e.CausationID}, {"actor", e.Actor}, {"tenant", e.Tenant}} {
			if f[1] != "" {
				printf(out, "  %-11s  %s\n", f[0], f[1])
			}
		}
		for _, t := range e.Tags {
			printf(out, "  %-11s  %s\n", t.Kind, t.Label())
		}
		for _, name := range slices.Sorted(maps.Keys(e.Headers)) {
			printf(out, "  %-11s  %s: %s\n", "header", name, e.Headers[name])
		}
		err = printVerbatim(out, "  "+strings.ReplaceAll(browse.Indent(e.Payload), "\n", "\n  ")+"\n")
	}
	printOverview(out, s.Related, now)
	if s.Next > 0 {
		err = printf(out, "\nmore: --after %d\n", s.Next)
	}
	return err
}

// typeLabel returns the event's type, with its schema version if that is above 1.
func typeLabel(e browse.Event) string {
	if e.SchemaVersion > 1 {
		return fmt.Sprintf("%s (schema %d)", e.Type, e.SchemaVersion)
	}
	return e.Type
}
