package projection

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/handlertx"
	"github.com/daybook-go/daybook/internal/worker/service"
)

func (p Projection) checkTables() error {
	var f service.ConfigErrors
	f.Require(len(p.Tables) == 0 || p.Setup != nil, "field Setup: is nil: it must create the Tables %q", p.Tables)
	for i, name := range p.Tables {
		f.Require(nameForm.MatchString(name) && !tableForm.MatchString(name),
			"field Tables: %q: want 1 to 48 of a-z, 0-9 and _, a letter first, without a schema or a suffix like \"_v1\"", name)
		f.Require(slices.Index(p.Tables, name) == i, "field Tables: %q is listed twice: remove one", name)
	}
	return f.Err()
}

// runSetup creates the tables of build b. If b may share tables with another version, claimed is not nil and lists the
// tables that b can replay into. overwrites is true if Setup deleted the rows of the other versions.
func (d *definition) runSetup(ctx context.Context, tx pgx.Tx, b versions.Build) (claimed []string, overwrites bool, err error) {
	others, err := versions.List(ctx, tx, b.Store, b.Name)
	if err != nil {
		return nil, false, err
	}
	others = slices.DeleteFunc(others, func(o versions.Build) bool { return o.Version == b.Version })
	setup := func(ctx context.Context, tx pgx.Tx) error {
		if d.setup == nil {
			return nil
		}
		if err := ensureSchema(ctx, tx, defaultSchema); err != nil {
			return err
		}
		if len(d.tables) == 0 {
			return d.setup(ctx, tx)
		}
		if err := d.checkTableNames(ctx, tx, others); err != nil {
			return err
		}
		return handlertx.CreateSchema(ctx, tx, b.Store, b.Storage(), d.tables, d.setup)
	}
	if len(others) == 0 {
		return nil, false, setup(ctx, tx)
	}
	claimed, overwrites, err = handlertx.Observe(ctx, tx, setup)
	for _, table := range claimed {
		for _, o := range others {
			if len(o.Tables) > 0 && strings.HasPrefix(table, pgsql.Quote(o.Storage())+".") {
				return nil, false, fmt.Errorf("it changes %s, which belongs to version %d: remove that statement", table, o.Number())
			}
		}
	}
	mayShare := func(o versions.Build) bool { return !o.IsView() && len(o.Tables) == 0 && !o.Overwritten }
	if len(d.tables) > 0 && !slices.ContainsFunc(others, mayShare) {
		claimed = nil
	}
	return claimed, overwrites, err
}

// checkTableNames rejects a table whose name is in use in the schema readmodels, unless the name can belong to another
// version of this projection.
func (d *definition) checkTableNames(ctx context.Context, tx pgx.Tx, others []versions.Build) error {
	for _, name := range d.tables {
		var exists, foreign bool
		if err := tx.QueryRow(ctx, pgsql.Expand(tableNameSQL, d.ref.Store), defaultSchema, name, d.ref.Name).Scan(&exists, &foreign); err != nil {
			return err
		}
		inherited := slices.ContainsFunc(others, func(o versions.Build) bool { return len(o.Tables) == 0 || slices.Contains(o.Tables, name) })
		if foreign || exists && !inherited {
			return fmt.Errorf("field Tables: %q: the name is taken in schema %s: choose another", name, defaultSchema)
		}
	}
	return nil
}

// tableNameSQL reports whether the relation $1.$2 exists, and whether a projection other than $3 uses that name.
const tableNameSQL = `
SELECT to_regclass(format('%I.%I', $1::text, $2::text)) IS NOT NULL,
       EXISTS (SELECT FROM {schema}.projection_versions v JOIN {schema}.consumers c USING (consumer, version)
                WHERE consumer <> $3 AND v.home = $1 AND ($2 = ANY (v.tables) OR consumer = $2 AND c.fingerprint <> 'handlers'))`
