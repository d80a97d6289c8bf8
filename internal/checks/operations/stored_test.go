package operations

import (
	"encoding/hex"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// storedRows are the rows of one tenant as JSON, by table.
type storedRows map[string][]string

// unstableColumns can change for every tenant, whichever one an operation concerns.
var unstableColumns = map[string][]string{
	"schedules":        {"seen_at"},               // every refresh sets it
	"schedule_firings": {"error"},                 // Forget cannot trace a job's error to a subject
	"stream_snapshots": {"fingerprint"},           // it ends in the store's count of erasures
	"timers":           {"id", "token", "set_at"}, // a process that starts sets the timers of schedules again
}

// rowsOf returns the tenant's rows of a table. In a store without tenants, it returns all rows.
func (t *tenant) rowsOf(pool *pgxpool.Pool, table schema.Table) []string {
	sql := "SELECT (to_jsonb(r) - coalesce($2::text[], '{}'))::text FROM {schema}." + table.Name + " r WHERE $1::text = '' OR " + table.TenantRows
	rows := livetest.QueryColumn[string](t, pool, pgsql.Expand(sql, ""), t.storedName(), unstableColumns[table.Name])
	for n, row := range rows {
		if table.Name == "timers" && strings.Contains(row, `"queue": "schedules"`) {
			rows[n] = timerDescription.ReplaceAllString(row, "")
		}
	}
	return rows
}

// timerDescription matches the column that a move leaves empty in a schedule's timer. The next process that starts fills
// it in, in the background.
var timerDescription = regexp.MustCompile(`"does": "[^"]*", `)

// tenantTables returns the tables whose rows belong to tenants.
func tenantTables() []schema.Table {
	return slices.DeleteFunc(schema.Tables(), func(table schema.Table) bool { return table.TenantRows == "" })
}

func (t *tenant) rows(pool *pgxpool.Pool) storedRows {
	rows := storedRows{}
	for _, table := range tenantTables() {
		rows[table.Name] = t.rowsOf(pool, table)
	}
	return rows
}

// watchRows reads the rows of each tenant in t's store. The function that it returns checks them after an operation on t.
// The other tenants' rows must be untouched, and so must t's rows where the inventory says so.
func (t *tenant) watchRows(op schema.Operation) (check func()) {
	s := t.shop()
	t.must(s.accounts.Snapshots().Drain(t.Context()))
	before := map[*tenant]storedRows{}
	for _, other := range t.tenants {
		if other.shard == t.shard {
			before[other] = other.rows(s.pool)
		}
	}
	untouched := []schema.Action{schema.Unaffected, schema.Shredded, schema.Reported}
	return func() {
		for owner, rows := range before {
			for _, table := range tenantTables() {
				if owner == t && (op == schema.Move || !slices.Contains(untouched, table.Treatment(op).Action)) {
					continue
				}
				after := owner.rowsOf(s.pool, table)
				for _, row := range rows[table.Name] {
					if !slices.Contains(after, row) && !t.mayChange(s.pool, table.Name, row) {
						t.Errorf("%s of %s has changed a row of %s in %s: %s", op, t.name, owner.name, table.Name, row)
						break
					}
				}
			}
		}
	}
}

// mayChange reports whether a row can change for a reason that has nothing to do with its tenant. The cleanup runs when a
// process starts, and a rebuild of statements writes all its dead letters anew. A lane without commands is removed after a while.
func (t *tenant) mayChange(pool *pgxpool.Pool, table, row string) bool {
	if table == "outbox" {
		return livetest.QueryValue[bool](t, pool, "SELECT ($1::text::jsonb -> 'first_position')::bigint <= outbox_cleaned FROM daybook.store", row)
	}
	if table == "command_lanes" {
		return livetest.QueryValue[bool](t, pool, `
SELECT NOT EXISTS (SELECT FROM daybook.queued_commands WHERE type = $1::text::jsonb ->> 'type' AND owner = $1::text::jsonb ->> 'owner' AND due_at IS NOT NULL)`, row)
	}
	return belongsTo(row, "statements")
}

func staysWithInbox(row string) bool { return belongsTo(row, "notices") || belongsTo(row, "prices") }

func belongsTo(row, consumer string) bool { return strings.Contains(row, `"consumer": "`+consumer+`"`) }

// wantGone checks that a store has no rows of the tenant where the inventory says so, and none of its data elsewhere.
// After a move, the inboxes keep their rows.
func (t *tenant) wantGone(pool *pgxpool.Pool, op schema.Operation) {
	keptByInbox := map[string]bool{}
	for _, table := range tenantTables() {
		for _, row := range t.rowsOf(pool, table) {
			if op == schema.Move && staysWithInbox(row) {
				keptByInbox[table.Name] = true
			} else if table.Treatment(schema.DeleteTenant).Action == schema.Deleted {
				t.Errorf("table %s keeps a row of %s: %s", table.Name, t.name, row)
			}
		}
	}
	for _, text := range []string{t.mark(""), t.name + "/"} {
		for _, column := range t.columnsWith(pool, text) {
			if table, _, _ := strings.Cut(column, "."); !keptByInbox[table] {
				t.Errorf("%q remains in %s", text, column)
			}
		}
	}
}

// wantArrived checks the tenant's rows on the target of a move or an adoption, given those of the source.
func (t *tenant) wantArrived(op schema.Operation, source storedRows) {
	app, err := t.shards.Locate(t.Context(), t.name)
	t.must(err)
	if app.Shard() != t.shard {
		t.Errorf("%s: the tenant is on shard %s, want %s", op, app.Shard(), t.shard)
	}
	for _, table := range tenantTables() {
		got := len(t.rowsOf(t.shop().pool, table))
		had := len(slices.DeleteFunc(slices.Clone(source[table.Name]), staysWithInbox))
		switch action := table.Treatment(op).Action; {
		case action == schema.Copied && had > 0 && got == 0, action == schema.Recorded && got == 0 && !mayBeEmpty(table):
			t.Errorf("%s: table %s is %s, but the target has no row", op, table.Name, action)
		case action == schema.NotCopied && got > 0 && !startsAnew(table):
			t.Errorf("%s: table %s is %s, but the target has %d rows", op, table.Name, action, got)
		}
	}
}

// mayBeEmpty reports whether a table in which a move records its state can be without a row of the tenant afterwards. Only
// one shard has the directory.
func mayBeEmpty(table schema.Table) bool {
	return table.Name == "placements" || table.Name == "arriving_work"
}

// startsAnew reports whether the target's workers write a tenant's rows in the table as soon as it has arrived.
func startsAnew(table schema.Table) bool { return table.Name == "schedules" || table.Name == "timers" }

// columnsWith returns the columns of all tables in a database that contain a text, also as bytes. It names a table
// partition by its table.
func (t *tenant) columnsWith(pool *pgxpool.Pool, text string) []string {
	queries := livetest.QueryColumn[string](t, pool, `
SELECT format('SELECT %L || c.key FROM %s r, jsonb_each_text(to_jsonb(r.*)) c WHERE strpos(c.value, $1) > 0 OR strpos(c.value, $2) > 0',
              relname || '.', oid::regclass)
  FROM pg_class WHERE relkind IN ('r', 'p') AND NOT relispartition AND relnamespace::regnamespace::text NOT IN ('pg_catalog', 'information_schema')`)
	found := map[string]bool{}
	for _, column := range livetest.QueryColumn[string](t, pool, strings.Join(queries, " UNION ALL "), text, hex.EncodeToString([]byte(text))) {
		found[column] = true
	}
	return slices.Sorted(maps.Keys(found))
}

func (t *tenant) wantNowhere(pool *pgxpool.Pool, text string) {
	t.Helper()
	if columns := t.columnsWith(pool, text); len(columns) > 0 {
		t.Errorf("%q remains in %v", text, columns)
	}
}

// wantCopies checks that the fixture gives an operation something to remove: a text is in each of the columns, which
// spaces separate. After another operation, some copies may be gone already.
// For the columns of the store, the inventory must say that op removes the text.
func (t *tenant) wantCopies(op schema.Operation, text, columns string) {
	t.Helper()
	if len(t.applied) > 1 {
		return
	}
	found := t.columnsWith(t.shop().pool, text)
	for column := range strings.FieldsSeq(columns) {
		if !slices.Contains(found, column) {
			t.Errorf("the fixture leaves no copy of %q in %s, only in %v", text, column, found)
		}
		for _, table := range schema.Tables() {
			name, inTable := strings.CutPrefix(column, table.Name+".")
			if !inTable {
				continue
			}
			if !slices.Contains(table.Columns.Of(schema.Payload, schema.ErrorText), name) {
				t.Errorf("%s has a value of the application: declare it as Payload or ErrorText", column)
			}
			if action := table.Treatment(op).Action; action != schema.Deleted && action != schema.Redacted {
				t.Errorf("%s removes a value from %s, but the inventory says %q", op, column, action)
			}
		}
	}
}
