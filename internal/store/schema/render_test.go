package schema_test

import (
	"fmt"
	"hash/fnv"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// store is the schema that the files are rendered from. Its name needs quotes, so it can be told from any other text.
const store = "Day-Book"

// storeTag returns the value of {tag}.
func storeTag() string {
	h := fnv.New32a()
	h.Write([]byte(store))
	return fmt.Sprintf("%08x", h.Sum32())
}

const tablesHeader = `-- Generated from a migrated database. To change it, add a migration.
--
-- The tables of a new store, in alphabetical order. This file is for reading: the migrations install the schema.
-- {schema} is the quoted name of the store's schema, and {tag} is a hash of that name.
-- The comments are copied from the migrations, with a few corrections. docs/format.md has later changes of meaning.
--
-- These objects are not shown, because functions create them later:
--   add_range       the table partitions of events and outbox, with their indexes and triggers
--   enable_tenants  the triggers check_tenant and check_outcome
--   guard_tags      the trigger require_tags
--   track_inline    the trigger that runs queue_inline
--   publish_store   the triggers for logical replication
`

// renderer writes the files of eventstore/postgres/schema from the catalogs. The catalogs lack the comments between
// statements, and versions of PostgreSQL print a view differently, so those texts come from the migrations.
type renderer struct {
	t           *testing.T
	pool        *pgxpool.Pool
	history     string // the text of all migrations
	definitions map[string][]int
}

// query returns the rows of a query in which {oid} stands for the store's schema.
func query[T any](r renderer, sql string) []T {
	r.t.Helper()
	sql = strings.ReplaceAll(sql, "{oid}", "$1::text::regnamespace")
	rows, _ := r.pool.Query(r.t.Context(), sql, pgsql.Quote(store))
	list, err := pgx.CollectRows(rows, pgx.RowToStructByPos[T])
	if err != nil {
		r.t.Fatal(err)
	}
	return list
}

type named struct{ Name, Text string }

// files returns the text of each file by its path.
func (r renderer) files() map[string]string {
	for _, object := range query[named](r, unknownObjectsSQL) {
		r.t.Errorf("the schema files cannot show the %s %s: extend the renderer", object.Text, object.Name)
	}
	files := map[string]string{"tables.sql": r.tables()}
	for _, f := range query[named](r, functionsSQL) {
		path := "functions/" + f.Name + ".sql"
		if files[path] != "" { // an overload
			files[path] += "\n"
		}
		sameOverload := func(definition string) bool { return commas(definition) == commas(f.Text) }
		files[path] += r.comment(f.Name, sameOverload) + strings.TrimSpace(f.Text) + ";\n"
	}
	placeholders := strings.NewReplacer(pgsql.Quote(store), "{schema}", storeTag(), "{tag}")
	for path, text := range files {
		files[path] = placeholders.Replace(text)
	}
	return files
}

func (r renderer) tables() string {
	parts := []string{tablesHeader}
	for _, sequence := range query[named](r, sequencesSQL) {
		parts = append(parts, r.comment(sequence.Name, nil)+sequence.Text+"\n")
	}
	comments := r.columnComments()
	for _, table := range query[relation](r, tablesSQL) {
		parts = append(parts, r.table(table, comments))
	}
	for _, view := range query[named](r, viewsSQL) {
		parts = append(parts, r.comment(view.Name, nil)+r.view(view.Name))
	}
	return strings.Join(parts, "\n")
}

type relation struct {
	Name        string
	Head, Tail  string
	Columns     []string // the name, a tab and the definition
	Constraints []string
	Statements  []string
}

func (r renderer) table(table relation, comments map[string]string) string {
	width := 0
	for _, column := range table.Columns {
		width = max(width, strings.Index(column, "\t"))
	}
	items := slices.Concat(table.Columns, table.Constraints)
	lines := []string{r.comment(table.Name, nil) + table.Head}
	for i, item := range items {
		if i < len(items)-1 {
			item += ","
		}
		if name, definition, isColumn := strings.Cut(item, "\t"); isColumn {
			item = fmt.Sprintf("%-*s %s", width, name, definition)
			if comment := comments[table.Name+"."+name]; comment != "" {
				item += "  -- " + comment
			}
		}
		lines = append(lines, "  "+item)
	}
	return strings.Join(slices.Concat(lines, []string{table.Tail}, table.Statements), "\n") + "\n"
}

// commas counts the commas in the parameters of a function's definition.
func commas(definition string) int {
	parameters, _, _ := strings.Cut(definition, ")")
	return strings.Count(parameters, ",")
}

var createStatement = regexp.MustCompile(`\nCREATE (?:OR REPLACE |UNLOGGED )?(?:FUNCTION|PROCEDURE|TABLE|VIEW|SEQUENCE) \{schema\}\.(\w+)`)

// definitions returns the offsets of the statements in history that create an object, by the object's name.
func definitions(history string) map[string][]int {
	offsets := map[string][]int{}
	for _, m := range createStatement.FindAllStringSubmatchIndex(history, -1) {
		name := history[m[2]:m[3]]
		offsets[name] = append(offsets[name], m[0]+len("\n"))
	}
	return offsets
}

// comment returns the latest comment above a definition of the object that accept, if set, accepts. It skips the header
// of a migration, and a comment that only compares the definition with an earlier one.
func (r renderer) comment(name string, accept func(definition string) bool) string {
	for _, offset := range slices.Backward(r.definitions[name]) {
		text := trailingComment(r.history[:offset])
		describes := text != "" && !strings.HasPrefix(text, "-- As ") && !strings.Contains(text, "-- Serves programs")
		if describes && (accept == nil || accept(r.history[offset:])) {
			return text
		}
	}
	return ""
}

// trailingComment returns the comment lines at the end of text.
func trailingComment(text string) string {
	start := len(text)
	for start > 0 {
		previous := strings.LastIndexByte(text[:start-1], '\n') + 1
		if !strings.HasPrefix(text[previous:], "--") {
			break
		}
		start = previous
	}
	return text[start:]
}

var (
	// tableStatement matches the first line of a statement, and the indented lines after it.
	tableStatement = regexp.MustCompile(`\n(?:CREATE (?:UNLOGGED )?|ALTER )TABLE \{schema\}\.(\w+)(.*(?:\n .*)*)`)
	columnComment  = regexp.MustCompile(`(?m)^ +(?:ADD COLUMN )?([a-z_]+) .*? -- (.*(?:\n {8,}-- .*)*)`)
	columnRename   = regexp.MustCompile(`\nALTER TABLE \{schema\}\.(\w+) RENAME COLUMN (\w+) TO (\w+);`)
	continuation   = regexp.MustCompile(`\n +--`)
)

// correctedComments replaces the comments of migrations that are wrong or misleading. A released migration never changes.
var correctedComments = map[string]string{
	"streams.last_event_id": "the last event that an append or import stored; earlier releases may have left it behind",
	"erasures.checked_tags": "tags_at_scan, unless an earlier release completed the erasure",
	"outbox.first_position": "selects the table partition, and orders the pages of a read",
	"outbox.type":           "NULL in a thin row",
}

// columnComments returns the comments that the migrations have after columns, by "table.column", with their corrections.
func (r renderer) columnComments() map[string]string {
	comments := map[string]string{}
	for _, statement := range tableStatement.FindAllStringSubmatch(r.history, -1) {
		for _, m := range columnComment.FindAllStringSubmatch(statement[2], -1) {
			comments[statement[1]+"."+m[1]] = continuation.ReplaceAllString(m[2], "")
		}
	}
	for _, m := range columnRename.FindAllStringSubmatch(r.history, -1) {
		comments[m[1]+"."+m[3]] = comments[m[1]+"."+m[2]]
	}
	maps.Copy(comments, correctedComments)
	return comments
}

// view returns the latest statement that defines a view.
func (r renderer) view(name string) string {
	all := regexp.MustCompile(`(?ms)^CREATE (?:OR REPLACE )?(VIEW \{schema\}\.`+name+`\b.*?;)$`).FindAllStringSubmatch(r.history, -1)
	if all == nil {
		r.t.Fatalf("no migration has a line that begins with CREATE VIEW {schema}.%s", name)
	}
	return "CREATE OR REPLACE " + all[len(all)-1][1] + "\n"
}

const (
	functionsSQL = `
SELECT proname::text, pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = {oid}
 ORDER BY proname, pronargs, oidvectortypes(proargtypes) COLLATE "C"`

	viewsSQL = `SELECT relname::text, pg_get_viewdef(oid) FROM pg_class WHERE relnamespace = {oid} AND relkind = 'v' ORDER BY relname`

	// sequencesSQL omits the sequences of identity columns.
	sequencesSQL = `
SELECT c.relname::text, format('CREATE SEQUENCE %s AS %s START %s INCREMENT %s CACHE %s;', c.oid::regclass, s.seqtypid::regtype, s.seqstart, s.seqincrement, s.seqcache)
  FROM pg_class c JOIN pg_sequence s ON s.seqrelid = c.oid
 WHERE c.relnamespace = {oid} AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid) = (c.tableoid, c.oid) AND d.deptype = 'i')
 ORDER BY c.relname`

	// tablesSQL omits the constraints of type n, which only PostgreSQL 18 has for NOT NULL.
	tablesSQL = `
SELECT c.relname::text,
       concat('CREATE ', CASE c.relpersistence WHEN 'u' THEN 'UNLOGGED ' END, 'TABLE ', c.oid::regclass, ' ('),
       concat(')', ' PARTITION BY ' || pg_get_partkeydef(c.oid), ' WITH (' || array_to_string(c.reloptions, ', ') || ')', ';'),
       ARRAY(
         SELECT concat(a.attname, E'\t', replace(format_type(a.atttypid, a.atttypmod), 'timestamp with time zone', 'timestamptz'),
                  ' COLLATE ' || nullif(a.attcollation, t.typcollation)::regcollation, CASE WHEN a.attnotnull THEN ' NOT NULL' END,
                  CASE WHEN a.attidentity = 'a' THEN ' GENERATED ALWAYS AS IDENTITY'
                       WHEN a.attidentity = 'd' THEN ' GENERATED BY DEFAULT AS IDENTITY'
                       WHEN a.attgenerated = 's' THEN ' GENERATED ALWAYS AS (' || pg_get_expr(d.adbin, d.adrelid, true) || ') STORED'
                       ELSE ' DEFAULT ' || pg_get_expr(d.adbin, d.adrelid, true) END)
           FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (a.attrelid, a.attnum)
          WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum),
       ARRAY(
         SELECT concat('CONSTRAINT ' || nullif(k.conname, c.relname || '_pkey') || ' ', pg_get_constraintdef(k.oid, true),
                  ' WITH (' || array_to_string(i.reloptions, ', ') || ')')
           FROM pg_constraint k LEFT JOIN pg_class i ON i.oid = k.conindid AND k.contype <> 'f'
          WHERE k.conrelid = c.oid AND k.contype NOT IN ('n', 't') ORDER BY k.contype <> 'p', k.conname),
       ARRAY(
         SELECT s.text || ';' FROM (
           SELECT 1, a.attname, format('ALTER TABLE %s ALTER %I SET STORAGE %s', c.oid::regclass, a.attname,
                    CASE a.attstorage WHEN 'p' THEN 'PLAIN' WHEN 'm' THEN 'MAIN' WHEN 'e' THEN 'EXTERNAL' ELSE 'EXTENDED' END)
             FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid WHERE a.attrelid = c.oid AND a.attstorage <> t.typstorage
           UNION ALL
           SELECT 2, p.relname, format('CREATE TABLE %s PARTITION OF %s %s', p.oid::regclass, c.oid::regclass, pg_get_expr(p.relpartbound, p.oid))
             FROM pg_inherits h JOIN pg_class p ON p.oid = h.inhrelid WHERE h.inhparent = c.oid AND c.relname NOT IN ('events', 'outbox')
           UNION ALL
           SELECT 3, i.relname, replace(pg_get_indexdef(i.oid, 0, true), ' USING btree', '') FROM pg_index x JOIN pg_class i ON i.oid = x.indexrelid
            WHERE x.indrelid = c.oid AND NOT EXISTS (SELECT FROM pg_constraint k WHERE (k.conrelid, k.conindid) = (c.oid, i.oid))
           UNION ALL
           SELECT 4, g.tgname, replace(pg_get_triggerdef(g.oid, true), ' FOR EACH ', E'\n  FOR EACH ') FROM pg_trigger g
            WHERE g.tgrelid = c.oid AND NOT g.tgisinternal
           UNION ALL
           SELECT 5, g.tgname, format('ALTER TABLE %s %s TRIGGER %I', c.oid::regclass,
                    CASE g.tgenabled WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'DISABLE' END, g.tgname)
             FROM pg_trigger g WHERE g.tgrelid = c.oid AND g.tgenabled <> 'O'
         ) s(rank, name, text) ORDER BY s.rank, s.name)
  FROM pg_class c WHERE c.relnamespace = {oid} AND c.relkind IN ('r', 'p') AND NOT c.relispartition ORDER BY c.relname`

	unknownObjectsSQL = `
SELECT o.identity, o.type FROM pg_depend d, pg_identify_object(d.classid, d.objid, 0) o
 WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = {oid} AND o.type NOT IN ('table', 'view', 'sequence', 'function', 'procedure')
UNION ALL SELECT p.polname::text, 'policy' FROM pg_policy p JOIN pg_class c ON c.oid = p.polrelid WHERE c.relnamespace = {oid}`
)
