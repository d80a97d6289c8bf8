package reset

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
)

// object is a table, view, sequence, type, routine or schema that Daybook has made.
type object struct {
	Catalog, OID uint32
	// Kind is the word for it in a DROP statement. Name is quoted and qualified.
	Kind, Name string
	// InStore is set for an object of the migrations.
	InStore bool
}

// ownObjects is everything that a reset drops. Indexes, triggers and table partitions go with their table.
type ownObjects struct {
	store   string
	objects []object
	// emptied lists the quoted schemas that have nothing else.
	emptied []string
	// dropContents is the script that empties the schemas among the objects.
	dropContents string
}

// checkVersion refuses a store whose objects this release may not know.
func checkVersion(version int) error {
	const recorded = `INSERT INTO "daybook".migrations (version, name, serves)`
	switch own := strings.Count(migrations(), recorded); {
	case version < own:
		return fmt.Errorf("the store has schema version %d, and this program knows the objects of version %d: run `daybook migrate` first", version, own)
	case version > own:
		return fmt.Errorf("the store has schema version %d, and this program knows the objects of version %d: use a newer release", version, own)
	}
	return nil
}

func migrations() string {
	script, _ := postgres.MigrationScript(postgres.MigrateConfig{}) // the defaults are valid
	return script
}

// createdNames returns the names of the objects of some kinds that the migrations create. kinds is a regular expression.
func createdNames(kinds string) (names []string) {
	created := regexp.MustCompile(`CREATE (?:OR REPLACE |UNIQUE )?(?:` + kinds + `) (?:IF NOT EXISTS )?(?:"daybook"\.)?([a-z_0-9]+)`)
	for _, match := range created.FindAllStringSubmatch(migrations(), -1) {
		names = append(names, match[1])
	}
	return names
}

func findOwn(ctx context.Context, tx pgx.Tx, store string, builds []versions.Build) (own ownObjects, err error) {
	relations := createdNames("VIEW|SEQUENCE")
	for _, table := range inventory.Tables() {
		relations = append(relations, table.Name)
	}
	homes := []string{store}
	var tables, schemas, functions []string
	for _, b := range builds {
		if !versions.Replaceable(b) {
			continue
		}
		homes = append(homes, b.Home)
		functions = append(functions, b.DelegateSignature())
		if b.IsView() {
			tables = append(tables, pgsql.Quote(b.Home, b.Storage()))
		} else {
			schemas = append(schemas, b.Storage(), versions.ConfinedSchema(b.Storage()))
		}
	}
	own.store = store
	rows, _ := tx.Query(ctx, pgsql.Expand(ownSQL, store), store, relations, createdNames("FUNCTION|PROCEDURE"), tables, schemas, functions) // CollectRows returns the error
	own.objects, err = pgx.CollectRows(rows, pgx.RowToStructByPos[object])
	if err != nil {
		return own, err
	}
	if err := tx.QueryRow(ctx, contentsSQL, schemas).Scan(&own.dropContents); err != nil {
		return own, err
	}
	catalogs, oids := own.addresses()
	err = tx.QueryRow(ctx, reachedSQL+emptiedSQL, catalogs, oids, homes).Scan(&own.emptied)
	return own, err
}

const ownSQL = `
SELECT c.tableoid, c.oid, CASE c.relkind WHEN 'v' THEN 'VIEW' WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, format('%I.%I', n.nspname, c.relname), in_store
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, coalesce(n.nspname = $1 AND c.relname = ANY ($2::name[])) in_store
 WHERE c.relkind IN ('r', 'p', 'v', 'S')
   AND (in_store OR c.oid = ANY (ARRAY(SELECT to_regclass(t)::oid FROM unnest($4::text[]) t UNION SELECT reader::oid FROM {schema}.sql_views())))
UNION ALL
SELECT 'pg_type'::regclass::oid, s.reltype, 'TYPE', s.oid::regclass::text, false` + versions.StandInsSQL + `
 WHERE c.oid = ANY (ARRAY(SELECT to_regclass(t)::oid FROM unnest($4::text[]) t))
UNION ALL
SELECT p.tableoid, p.oid, 'ROUTINE', format('%I.%I(%s)', n.nspname, p.proname, pg_get_function_identity_arguments(p.oid)), true
  FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
 WHERE n.nspname = $1 AND p.proname = ANY ($3::name[]) OR p.oid = ANY (ARRAY(SELECT to_regprocedure(f)::oid FROM unnest($6::text[]) f))
UNION ALL
SELECT n.tableoid, n.oid, 'SCHEMA', quote_ident(n.nspname), false FROM pg_namespace n WHERE n.nspname = ANY ($5::name[])
 ORDER BY 4`

// reachedSQL lists the objects ($1, $2) with their parts, and with the contents of those that are schemas.
const reachedSQL = `
WITH RECURSIVE reached(classid, objid) AS (
  SELECT * FROM unnest($1::oid[], $2::oid[])
  UNION
  SELECT d.classid, d.objid FROM reached r JOIN pg_depend d ON d.refclassid = r.classid AND d.refobjid = r.objid
   WHERE d.deptype <> 'n' OR r.classid = 'pg_namespace'::regclass)`

// emptiedSQL selects those of the schemas $3 that a reset leaves empty, and that a migration would create again as they
// are. The team has prepared the others.
const emptiedSQL = `
SELECT ARRAY(
  SELECT quote_ident(n.nspname) FROM pg_namespace n
   WHERE n.nspname = ANY ($3::name[]) AND n.nspname <> 'public' AND obj_description(n.oid, 'pg_namespace') IS NULL
     AND has_database_privilege(n.nspowner, current_database(), 'CREATE')
     AND NOT EXISTS (SELECT FROM aclexplode(n.nspacl) x WHERE x.privilege_type = 'CREATE' AND x.grantee <> n.nspowner)
     AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.refclassid = n.tableoid AND d.refobjid = n.oid AND (d.classid, d.objid) NOT IN (TABLE reached))
   ORDER BY 1)`

func (o ownObjects) addresses() (catalogs, oids []uint32) {
	for _, object := range o.objects {
		catalogs = append(catalogs, object.Catalog)
		oids = append(oids, object.OID)
	}
	return catalogs, oids
}

// describe lists the objects other than those of the store itself.
func (o ownObjects) describe() (lines []string) {
	for _, object := range o.objects {
		if object.InStore {
			continue
		}
		line := strings.ToLower(object.Kind) + " " + object.Name
		if object.Kind == "SCHEMA" {
			line += ", with the tables of a projection"
		}
		lines = append(lines, line)
	}
	for _, schema := range o.emptied {
		lines = append(lines, "schema "+schema+", which has nothing else")
	}
	return lines
}

func (o ownObjects) names(kind string) (names []string) {
	for _, object := range o.objects {
		if object.Kind == kind {
			names = append(names, object.Name)
		}
	}
	return names
}

// lock keeps workers from starting, and other objects from being attached.
func (o ownObjects) lock(ctx context.Context, tx pgx.Tx) error {
	var script string
	catalogs, oids := o.addresses()
	if err := tx.QueryRow(ctx, reachedSQL+lockScriptSQL, catalogs, oids).Scan(&script); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, script)
	return err
}

// lockScriptSQL returns the statements that lock the reached tables and views. Giving a view to its owner changes nothing,
// and locks only the view. LOCK TABLE would also lock what it reads, such as the catalog or a table of the team.
const lockScriptSQL = `
SELECT string_agg(CASE c.relkind WHEN 'v' THEN format('ALTER VIEW %s OWNER TO %s', c.oid::regclass, c.relowner::regrole)
                  ELSE format('LOCK TABLE %s', c.oid::regclass) END, '; ' ORDER BY c.oid)
  FROM reached r JOIN pg_class c ON c.tableoid = r.classid AND c.oid = r.objid WHERE c.relkind IN ('r', 'p', 'v')`

// contentsSQL returns the statements that drop what the schemas $1 contain. It leaves out the parts of other objects, such
// as the sequence of an identity column.
const contentsSQL = `
SELECT coalesce(string_agg(format('DROP %s IF EXISTS %s CASCADE;', replace(o.type, 'statistics object', 'statistics'), o.identity), '' ORDER BY d.objid DESC), '')
  FROM pg_namespace n JOIN pg_depend d ON d.refclassid = n.tableoid AND d.refobjid = n.oid, pg_identify_object(d.classid, d.objid, 0) o
 WHERE n.nspname = ANY ($1::name[]) AND d.deptype = 'n'
   AND NOT EXISTS (SELECT FROM pg_depend part WHERE (part.classid, part.objid, part.objsubid) = (d.classid, d.objid, 0) AND part.deptype IN ('i', 'e'))`

// drop cascades, because Daybook's objects depend on each other. The caller has checked that nothing else does. A schema
// cannot be locked, so its drop does not cascade, and fails if an object was created there after that check.
func (o ownObjects) drop(ctx context.Context, tx pgx.Tx) error {
	var script strings.Builder
	script.WriteString(o.dropContents)
	for _, kind := range []string{"VIEW", "TABLE", "SEQUENCE", "TYPE", "ROUTINE"} {
		if names := o.names(kind); len(names) > 0 {
			fmt.Fprintf(&script, "DROP %s IF EXISTS %s CASCADE;\n", kind, strings.Join(names, ", "))
		}
	}
	for _, schema := range append(o.names("SCHEMA"), o.emptied...) {
		fmt.Fprintf(&script, "DROP SCHEMA %s;\n", schema)
	}
	_, err := tx.Exec(ctx, script.String())
	const dependentObjects = "2BP01" // SQLSTATE
	if pgsql.Is(err, dependentObjects) {
		return fmt.Errorf("nothing was dropped, because an object was created during the reset: try again: %w", err)
	}
	return err
}
