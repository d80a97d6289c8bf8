package preflight

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/losses"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// historyFindings reports a missing table partition, and the settings under which readers skip events.
func historyFindings(ctx context.Context, in input) ([]Finding, error) {
	return findingstore.CheckLog(ctx, in.Pool, in.Schema)
}

// restoreFindings reports a database service that hides its timeline, so that the store cannot detect a restore.
func restoreFindings(ctx context.Context, in input) ([]Finding, error) {
	const sql = `SELECT ` + eventlog.TimelineSQL + ` = 0 OR coalesce(current_setting('neon.timeline_id', true), '') <> ''`
	var hidden bool
	if err := in.Pool.QueryRow(ctx, pgsql.Expand(sql, in.Schema)).Scan(&hidden); err != nil || !hidden {
		return nil, err
	}
	return []Finding{{
		Code: "restore-undetected", Cause: "this server hides its timeline, so a restore or failover that loses commits is not detected",
		Remedy: "add `daybook epoch new` to your restore procedure, then accept this finding",
	}}, nil
}

// lossFindings reports the losses of commits that are open, or that Config.Accept lists. It stores the acceptance, which
// then holds for all programs and releases.
func lossFindings(ctx context.Context, in input) (found []Finding, _ error) {
	all, err := findingstore.Losses(ctx, in.Pool, in.Schema)
	for _, loss := range all {
		own := []Finding{loss.Finding}
		finding.Accept(own, in.Accept)
		if own[0].Accepted || !loss.Accepted {
			found = append(found, own...)
		}
		if own[0].Accepted && !loss.Accepted {
			_, err := losses.Accept(ctx, pgsql.ReadCommitted(in.Pool), in.Schema, loss.Subject)
			if err != nil && !pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction) {
				return found, err
			}
		}
	}
	return found, err
}

// privilegeFindings reports the roles that have more or fewer privileges than Daybook states, as after a restore.
func privilegeFindings(ctx context.Context, in input) ([]Finding, error) {
	return findingstore.CheckPrivileges(ctx, in.Pool, in.Schema)
}

// accessFindings reports the tables and SQL views of projections that show readers the wrong rows, or deny them access.
func accessFindings(ctx context.Context, in input) (found []Finding, _ error) {
	names := in.Program.ProjectionNames()
	if len(names) == 0 {
		return nil, nil
	}
	exposures, err := versions.ListExposures(ctx, in.Pool, in.Schema, names)
	for _, e := range exposures {
		if e.Kind == versions.Bypassed && in.installs {
			continue
		}
		f := Finding{Subject: e.Relation, Incident: e.Kind != versions.Denied}
		switch e.Kind {
		case versions.Bypassed:
			f.Code, f.Remedy = "row-security-bypassed", "call App.Migrate with the role that owns the SQL view"
			f.Cause = fmt.Sprintf("the SQL view %s does not apply the row-level security of %s", e.Relation, e.Table)
		case versions.Rewritten:
			f.Code = "row-security-bypassed"
			f.Cause = fmt.Sprintf("the SQL view %s was changed by hand or lacks a column, and does not apply the row-level security of %s", e.Relation, e.Table)
			f.Remedy = fmt.Sprintf("run ALTER VIEW %s SET (security_invoker = true), and grant its readers SELECT on the columns of %s that it reads; "+
				"move its conditions into a policy, because the readers can then query the table", e.Relation, e.Table)
		case versions.Denied:
			f.Code, f.Subject = "sql-view-denied", e.Relation+":"+e.Role
			f.Cause = fmt.Sprintf("%s may read only some columns of the SQL view %s, and is denied access because %s has row-level security", e.Role, e.Relation, e.Table)
			f.Remedy = fmt.Sprintf("run GRANT SELECT (%[1]s) ON %[2]s TO %[3]s, give the role a view WITH (security_invoker) AS SELECT %[1]s FROM %[2]s, "+
				"and run REVOKE SELECT ON %[4]s FROM %[3]s", e.Columns, e.Table, e.Role, e.Relation)
		case versions.Unprotected:
			f.Code, f.Remedy = "row-security-missing", "enable row-level security on that table with the same policies, or drop the inactive version"
			f.Cause = fmt.Sprintf("%s has row-level security, and its other version %s has none", e.Table, e.Relation)
		case versions.Stale:
			f.Code, f.Remedy = "sql-view-stale", "move its readers to the active version, and drop the SQL view"
			f.Cause = fmt.Sprintf("the SQL view %s still reads the retired table %s", e.Relation, e.Table)
		}
		found = append(found, f)
	}
	return found, err
}
