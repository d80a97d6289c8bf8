// Package rowswap writes rows that pass the values of a unique index on to each other.
//
// PostgreSQL checks such an index after each row, so one statement succeeds or fails by the order of its rows, and no order
// suits a swap. A [Write] succeeds if the rows are valid once all of them are written.
package rowswap

import (
	"strings"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// IndexesSQL is the text of the table's indexes that can refuse a row because of another one, or NULL.
func IndexesSQL(table string) string {
	return `(SELECT string_agg(pg_get_indexdef(i.indexrelid), ' ') FROM pg_index i WHERE i.indrelid = ` + literal(table) +
		`::regclass AND (i.indisunique OR i.indisexclusion) AND i.indimmediate AND NOT i.indisprimary)`
}

// IsConflict reports whether such an index has caused err.
func IsConflict(err error) bool { return pgsql.Is(err, "23505", "23P01") }

// Write inserts or updates the rows of Source in Table. All names but Store are quoted.
type Write struct {
	// Store is the schema of the functions of Daybook's own triggers.
	Store string
	Table string
	// Source is a table or a subquery with Columns, which include Keys.
	Source        string
	Keys, Columns []string
	// Plain is a statement that does the same if the order of the rows does not matter.
	Plain string
}

// SQL returns a statement without parameters that runs Plain. After a conflict, it deletes the changed rows and inserts them
// again, in one statement, which satisfies the foreign keys that refer to them.
//
// Triggers and foreign keys can tell that from an update. If the table has any, it first updates each row whose value is
// free, until only circles are left. It deletes no row if a foreign key has an action for that, and fails instead.
func (w Write) SQL() string {
	list := func(alias string, names []string) string { return alias + strings.Join(names, ", "+alias) }
	return "DO " + literal(strings.NewReplacer(
		"{plain}", w.Plain,
		"{table}", w.Table,
		"{source}", w.Source,
		"{oid}", literal(w.Table)+"::regclass",
		"{store}", literal(pgsql.Quote(w.Store))+"::regnamespace",
		"{keys}", list("", w.Keys),
		"{l.keys}", list("l.", w.Keys),
		"{s.keys}", list("s.", w.Keys),
		"{columns}", list("", w.Columns),
		"{l.columns}", list("l.", w.Columns),
		"{s.columns}", list("s.", w.Columns),
		"{row.columns}", list(`"$row".`, w.Columns),
	).Replace(block))
}

// The variables have names that no field gives to a column. "$left" holds the keys of the rows to write, as text. Reversing
// it in each round lets a chain along the keys end in two rounds.
const block = `
#variable_conflict use_column
DECLARE "$left" text[]; "$tried" text[]; "$row" record;
BEGIN
  BEGIN
    {plain};
    RETURN;
  EXCEPTION WHEN unique_violation OR exclusion_violation THEN NULL;
  END;
  "$left" := ARRAY(SELECT ROW({s.keys})::text FROM {source} s WHERE NOT EXISTS (
    SELECT FROM {table} l WHERE ({l.keys}) = ({s.keys}) AND ROW({l.columns})::text = ROW({s.columns})::text OFFSET 0) ORDER BY {s.keys});
  IF EXISTS (SELECT FROM pg_trigger g JOIN pg_proc p ON p.oid = g.tgfoid WHERE g.tgrelid = {oid} AND p.pronamespace <> {store}) THEN
    LOOP
      "$tried" := "$left";
      "$left" := '{}';
      FOR "$row" IN SELECT {s.columns}, t.id AS "$id" FROM {source} s
                      JOIN unnest("$tried") WITH ORDINALITY t(id, n) ON t.id = ROW({s.keys})::text ORDER BY t.n DESC LOOP
        BEGIN
          INSERT INTO {table} ({columns}) VALUES ({row.columns}) ON CONFLICT ({keys}) DO UPDATE SET ({columns}) = ROW({row.columns});
        EXCEPTION WHEN unique_violation OR exclusion_violation THEN
          "$left" := array_append("$left", "$row"."$id");
        END;
      END LOOP;
      IF cardinality("$left") = 0 THEN
        RETURN;
      END IF;
      EXIT WHEN cardinality("$left") = cardinality("$tried");
    END LOOP;
  END IF;
  IF EXISTS (SELECT FROM pg_constraint c WHERE c.confrelid = {oid} AND c.confdeltype <> 'a') THEN
    {plain};
    RETURN;
  END IF;
  WITH moved AS MATERIALIZED (SELECT {s.columns} FROM {source} s WHERE ROW({s.keys})::text IN (SELECT unnest("$left"))),
       freed AS (DELETE FROM {table} l USING moved s WHERE ({l.keys}) = ({s.keys}) RETURNING 1)
  INSERT INTO {table} ({columns}) SELECT * FROM moved WHERE (SELECT count(*) FROM freed) >= 0;
END`

func literal(text string) string {
	return "E'" + strings.ReplaceAll(strings.ReplaceAll(text, `\`, `\\`), `'`, `''`) + "'"
}
