package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/privileges"
	"github.com/daybook-go/daybook/internal/store/schema"
)

// checkGrants refuses the first start of a release whose role lacks a privilege. It precedes the other checks, whose
// statements could fail for that reason.
func checkGrants(ctx context.Context, in input, _ *outcome) error {
	found, err := grantFindings(ctx, in)
	if err != nil || len(found) == 0 {
		return err
	}
	if started, _ := in.findingStore(in.Pool).HasStarted(ctx); started { // the role may be unable to ask
		return nil
	}
	return fmt.Errorf("daybook: %w: %s: %s", ErrFinding, found[0].Cause, found[0].Remedy)
}

// grantFindings reports an App that appends or runs workers, if its role lacks a privilege of `daybook grants`. An App that only reads needs
// fewer of them.
func grantFindings(ctx context.Context, in input) ([]Finding, error) {
	if in.installs { // the App may run as another role
		return nil, nil
	}
	access, err := schema.ReadAccess(ctx, in.Pool, in.Schema)
	if err != nil {
		return nil, fmt.Errorf("daybook: check the privileges of the database role: %w", err)
	}
	writes := access.Appends || in.RunsProjections || in.RunsSagas || in.RunsMessaging
	if !writes || len(access.Missing) == 0 {
		return nil, nil
	}
	command := safetext.Command("daybook grants --role %s", access.Role)
	if in.Schema != pgsql.DefaultSchema {
		command = safetext.Command("daybook grants --role %s --schema %s", access.Role, in.Schema)
	}
	return []Finding{{
		Code: "grants-missing", Subject: access.Role, Incident: true,
		Cause:  fmt.Sprintf("the database role %q lacks privileges on the store", access.Role),
		Remedy: fmt.Sprintf("as the store's owner, apply the output of `%s`, or run:\n  %s", command, strings.Join(access.Missing, "\n  ")),
	}}, nil
}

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
	if in.installs && !in.Tenants { // Migrate fills an inline view; with tenants, row-level security protects it
		inline, _ := wiring.InspectAll(in.Program.Inline) // the definitions were validated with the wiring
		for _, s := range inline {
			if !slices.ContainsFunc(relations, func(r privileges.Relation) bool { return r.Subject == s.Ref.Name }) {
				relations = append(relations, privileges.Relation{Subject: s.Ref.Name, Schema: s.Declared(false).Home})
			}
		}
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

// openQueueFindings reports the open grants of the brokers that keep their messages in tables.
func openQueueFindings(ctx context.Context, in input) (all []Finding, err error) {
	router := in.Program.Brokers
	for n, publisher := range router.Brokers {
		if auditor := broker.FindGrantAuditor(publisher); auditor != nil {
			topics := slices.DeleteFunc(slices.Clone(in.Program.Topics), func(t string) bool { return t == broker.OtherTopics || router.Index(t) != n })
			found, auditErr := auditor.OpenGrants(ctx, topics)
			all, err = append(all, found...), errors.Join(err, auditErr)
		}
	}
	return all, err
}
