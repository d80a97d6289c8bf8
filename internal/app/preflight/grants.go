package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/privileges"
	"github.com/daybook-go/daybook/internal/pg/schema"
	"github.com/daybook-go/daybook/internal/readmodel/versions"
	"github.com/daybook-go/daybook/internal/worker/broker"
)

// checkGrants refuses an App that appends, if its role lacks a privilege of `daybook grants`. An App that only reads needs
// fewer of them.
func checkGrants(ctx context.Context, in input, _ *outcome) error {
	access, err := schema.ReadAccess(ctx, in.Pool, in.Schema)
	if err != nil {
		return fmt.Errorf("daybook: check the privileges of the database role: %w", err)
	}
	appends := access.Appends || in.RunsSagas || in.RunsMessaging
	if !appends || len(access.Missing) == 0 {
		return nil
	}
	command := safetext.Command("daybook grants --role %s", access.Role)
	if in.Schema != pgsql.DefaultSchema {
		command = safetext.Command("daybook grants --role %s --schema %s", access.Role, in.Schema)
	}
	return fmt.Errorf("daybook: the database role %q lacks privileges on the store: as the store's owner, apply the output of `%s`, or run:\n  %s",
		access.Role, command, strings.Join(access.Missing, "\n  "))
}

// grantPoll is how often an App checks whether an open grant has been revoked.
const grantPoll = 10 * time.Second

// openTableFindings reports the open grants on the tables of the store and of the projections.
func openTableFindings(ctx context.Context, in input) ([]Finding, error) {
	if possible, err := privileges.MayHaveOpenGrants(ctx, in.Pool); err != nil || !possible {
		return nil, err
	}
	var names []string
	for _, t := range schema.Tables() {
		names = append(names, t.Name)
	}
	rows, _ := in.Pool.Query(ctx, storeRelationsSQL, in.Schema, names)
	relations, err := pgx.CollectRows(rows, pgx.RowToStructByPos[privileges.Relation])
	if err != nil {
		return nil, err
	}
	if projections := in.Program.ProjectionNames(); len(projections) > 0 {
		more, err := versions.ListRelations(ctx, in.Pool, in.Schema, projections)
		if err != nil {
			return nil, err
		}
		relations = append(relations, more...)
	}
	return privileges.FindOpenGrants(ctx, in.Pool, relations)
}

// storeRelationsSQL selects tables by name, because the application's own may share the schema. A table partition has
// grants of its own.
const storeRelationsSQL = `
WITH tables AS (SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace(quote_ident($1::text)) AND relname = ANY ($2::text[]::name[]))
SELECT 'event-store', oid FROM tables
UNION ALL
SELECT 'event-store', inhrelid FROM pg_inherits JOIN tables ON inhparent = tables.oid`

// openQueueFindings reports the open grants of a broker that keeps its messages in tables.
func openQueueFindings(ctx context.Context, in input) ([]Finding, error) {
	auditor := broker.FindGrantAuditor(in.Program.Broker)
	if auditor == nil {
		return nil, nil
	}
	var topics []string
	for _, route := range in.Program.Routes {
		topics = append(topics, route.Topic)
	}
	return auditor.OpenGrants(ctx, topics)
}

// grantFollower notices the remedy of an open grant, so that its warning does not last until the next hourly review.
type grantFollower struct {
	open      []Finding
	checkedAt time.Time
}

func newGrantFollower(found []Finding, now time.Time) *grantFollower {
	return &grantFollower{open: openGrants(found), checkedAt: now}
}

func openGrants(found []Finding) []Finding {
	return slices.DeleteFunc(found, func(f Finding) bool { return f.Code != privileges.OpenGrant || f.Accepted })
}

// grantsChanged sends no statement unless the last review has found an open grant.
func (c *Checker) grantsChanged(ctx context.Context, in input, follower *grantFollower, now time.Time) bool {
	if len(follower.open) == 0 || now.Sub(follower.checkedAt) < grantPoll {
		return false
	}
	follower.checkedAt = now
	found, err := runChecks(ctx, in, c.due(onOpenGrant))
	return err == nil && !slices.Equal(openGrants(found), follower.open)
}
