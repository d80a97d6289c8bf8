package versions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// hasStorage reports whether the tables of b are known and belong to it alone.
func (b Build) hasStorage() bool { return b.IsView() || len(b.Tables) > 0 }

// GrantSQL returns the statements that let role write the tables of b, or "" if they are not known.
func (b Build) GrantSQL(role string) string {
	const write = "; GRANT SELECT, INSERT, UPDATE, DELETE ON "
	switch role = pgsql.Quote(role); {
	case !b.hasStorage():
		return ""
	case b.IsView():
		return fmt.Sprintf("GRANT USAGE ON SCHEMA %[1]s TO %[2]s"+write+"%[3]s TO %[2]s", pgsql.Quote(b.Home), role, pgsql.Quote(b.Home, b.Storage()))
	}
	return fmt.Sprintf("GRANT USAGE ON SCHEMA %[1]s, %[3]s TO %[2]s"+write+"ALL TABLES IN SCHEMA %[3]s TO %[2]s; "+
		"GRANT USAGE ON ALL SEQUENCES IN SCHEMA %[3]s TO %[2]s", pgsql.Quote(b.Home), role, pgsql.Quote(b.Storage()))
}

// delegate returns the quoted name of b's SECURITY DEFINER function, which runs DDL statements with the rights of the
// role that owns b's tables.
func (b Build) delegate() string {
	return pgsql.Quote(b.Home, fmt.Sprintf("%s_v%d$ddl", b.Name, b.Number()))
}

// DelegateSignature returns the name and argument types of the function that [Delegate] creates for b.
func (b Build) DelegateSignature() string { return b.delegate() + "(text, int)" }

// ddlFunction returns the name of the SQL function that runs the DDL statements of b.
func (b Build) ddlFunction() string {
	if b.IsWindow() {
		return "window_ddl"
	}
	return "projection_ddl"
}

// Delegate creates a SECURITY DEFINER function for each build, through which workers without DDL rights can switch and
// rebuild it. It skips tables that the current role does not own. Home and Tables must come from the program's
// definitions, not from the database, where a worker's role could have changed them.
func Delegate(ctx context.Context, tx pgx.Tx, builds []Build) error {
	var script strings.Builder
	batch := &pgx.Batch{}
	for _, b := range builds {
		if !b.hasStorage() || b.IsShadow() {
			continue
		}
		batch.Queue(delegateSQL, b.delegate(), b.Store, b.Home, b.Name, b.Version, b.Tables, b.Storage(), b.ddlFunction()).QueryRow(func(row pgx.Row) error {
			var statements string
			err := row.Scan(&statements)
			script.WriteString(statements)
			return err
		})
	}
	if batch.Len() == 0 {
		return nil
	}
	if err := tx.SendBatch(ctx, batch).Close(); err != nil || script.Len() == 0 {
		return err
	}
	_, err := tx.Exec(ctx, script.String())
	return err
}

const delegateSQL = `
SELECT coalesce(min(format('CREATE OR REPLACE FUNCTION %1$s(op text, other int) RETURNS void LANGUAGE sql SECURITY DEFINER
                            SET search_path = pg_catalog, pg_temp AS %2$L; GRANT EXECUTE ON FUNCTION %1$s(text, int) TO PUBLIC;', $1::text, body)), '')
  FROM format('SELECT %I.%I(%L, %L, %s, %L, op, other)', $2::text, $8::text, $3::text, $4::text, $5::int, $6::text[]) AS body, pg_class c
 WHERE c.relname = coalesce(($6::text[])[1], $7::text)::name
   AND c.relnamespace = to_regnamespace(quote_ident(CASE WHEN $6::text[] IS NULL THEN $3::text ELSE $7::text END))
   AND pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege($3::text, 'CREATE')
   AND NOT EXISTS (SELECT FROM pg_proc p WHERE p.oid = to_regprocedure($1::text || '(text, int)') AND p.prosrc = body)`

// ddl runs operations of the SQL function projection_ddl, such as "publish". It uses the function that [Delegate]
// created for the version, if there is one.
func (b Build) ddl(ctx context.Context, tx pgx.Tx, other int, ops ...string) error {
	if !b.hasStorage() {
		return nil
	}
	var delegated bool
	if err := tx.QueryRow(ctx, "SELECT to_regprocedure($1) IS NOT NULL", b.DelegateSignature()).Scan(&delegated); err != nil {
		return err
	}
	batch := &pgx.Batch{}
	for _, op := range ops {
		if delegated {
			batch.Queue("SELECT "+b.delegate()+"($1, $2)", op, other)
		} else {
			batch.Queue(pgsql.Expand("SELECT {schema}."+b.ddlFunction()+"($1, $2, $3, $4, $5, $6)", b.Store), b.Home, b.Name, b.Number(), b.Tables, op, other)
		}
	}
	err := tx.SendBatch(ctx, batch).Close()
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return fmt.Errorf("%w: call App.Migrate with the role that owns the tables", err)
	}
	return err
}

func (b Build) dropStorage(ctx context.Context, tx pgx.Tx) (err error) {
	switch {
	case !b.hasStorage():
		return nil
	case b.IsShadow():
		return b.ddl(ctx, tx, 0, "discard")
	case b.IsView():
		if err := b.DropStandIns(ctx, tx); err != nil {
			return err
		}
		_, err = tx.Exec(ctx, "DROP TABLE IF EXISTS "+pgsql.Quote(b.Home, b.Storage()))
	default:
		_, err = tx.Exec(ctx, pgsql.Expand("SELECT {schema}.drop_version_schema($1)", b.Store), b.Storage())
	}
	if err == nil {
		_, err = tx.Exec(ctx, "DROP FUNCTION IF EXISTS "+b.DelegateSignature())
	}
	return err
}

// ErrTableInUse is returned by [Claim] if replaying the log into the table could count events twice.
var ErrTableInUse = errors.New("it may hold the rows of another version")

// Claim lets a handler projection write to a table that its Setup neither created nor cleared. table is a quoted,
// qualified name. Other versions that may write to the same table are marked as overwritten.
func Claim(ctx context.Context, pool *pgxpool.Pool, ref registry.Ref, table string, mustBeEmpty bool) error {
	// There is no retry, because the caller's own open transaction may hold the conflicting lock.
	return transactOnce(ctx, pool, ref.Store, ref.Name, func(tx pgx.Tx, builds []Build) error {
		b, found := Find(builds, ref.Version)
		var committed, partition, hasRows bool
		err := tx.QueryRow(ctx, "SELECT count(*) > 0, count(*) FILTER (WHERE relispartition) > 0 FROM pg_class WHERE oid = to_regclass($1)", table).
			Scan(&committed, &partition)
		switch {
		case err != nil, partition, slices.Contains(b.Claimed, table): // a table partition needs no claim besides that of its parent table
			return err
		case !found, b.Overwritten, b.Role == Retired:
			return ErrTableInUse
		}
		rivals := slices.DeleteFunc(builds, func(o Build) bool { return o.Claimed != nil && !slices.Contains(o.Claimed, table) })
		if err := overwrite(ctx, tx, ref, rivals); err != nil {
			return err
		}
		if mustBeEmpty && committed { // overwrite has fenced the other writers, so an empty table stays empty
			if err := tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+table+")").Scan(&hasRows); err != nil {
				return err
			}
		}
		if hasRows {
			return ErrTableInUse
		}
		return update(ctx, tx, ref, "claimed = claimed || $3::text", table)
	})
}

// Overwrite permanently pauses the other handler versions that declare no Tables, because ref has taken over their
// tables.
func Overwrite(ctx context.Context, tx pgx.Tx, ref registry.Ref) error {
	builds, err := List(ctx, tx, ref.Store, ref.Name)
	if err != nil {
		return err
	}
	return overwrite(ctx, tx, ref, builds)
}

func overwrite(ctx context.Context, tx pgx.Tx, by registry.Ref, builds []Build) error {
	for _, b := range builds {
		if b.Ref == by || b.IsView() || len(b.Tables) > 0 || b.Overwritten {
			continue
		}
		if err := registry.SetPaused(ctx, tx, b.Ref, true, fmt.Sprintf("version %d has taken over its tables", by.Version)); err != nil {
			return err
		}
		if err := update(ctx, tx, b.Ref, "overwritten = true, "+restartWorkers); err != nil {
			return err
		}
	}
	return nil
}
