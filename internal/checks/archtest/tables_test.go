package archtest

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	inventory "github.com/daybook-go/daybook/internal/store/schema"
)

// tableRule says how a package may use the tables of other packages. The inventory names the owners. Each field is a
// space-separated list of names.
type tableRule struct {
	reads string // tables of other packages that this package reads

	// Exceptions to ownership. Give the reason for each.
	calls   string // SQL functions that write another package's table
	inserts string // tables of other packages into which this package inserts
	writes  string // tables of other packages that this package updates or deletes from
}

var tableRules = map[string]tableRule{
	"internal/store/pgstore": {
		reads: "projection_versions queued_commands",
		// declare_lost begins the outbox cleanup; track_inline creates the trigger on events that runs queue_inline. A new epoch
		// or timeline runs the trigger hold_tenants, which this check also sees in the other writes of the table store.
		calls: "declare_lost ensure_ranges hold_tenants queue_inline raise_cleaned track_inline",
	},
	"eventstore/privacy/erasure": {
		reads: "consumers failed_commands letters operations outbox projection_erasures projection_versions queued_commands ranges saga_commands saga_history saga_inputs sagas",
		calls: "delete_streams erase_all_copies erase_reports erase_results erase_tags remove_tenant start_deletion", // erasure redacts error texts in many tables, some of which the workers' role cannot update
	},
	"internal/ops/browse": {reads: "command_types erasures event_tags events failed_commands letters operations outbox outbox_tails outcomes queued_commands redrives saga_commands saga_history saga_plans sagas shapes streams"},
	"internal/command/dispatch/commandadmin": {
		reads: "command_lanes command_types operations outbox outcomes queued_commands saga_commands saga_history",
		calls: "reopen_command", // a retry removes the command's stored expiry and reopens its operation in one transaction
	},
	"internal/worker/progress": {reads: "consumers failed_commands outbox_tails parked projection_pending projection_versions segments"},
	"internal/worker/lease": {
		calls: "ensure_timeline", // a failover must be recorded before a lease is taken
	},
	"internal/projection/mirror": {reads: "projection_versions tenants"},
	"internal/testkit/pgtest": {
		writes: "store",                   // a copy of a template needs only this step of SetEpoch
		calls:  "hold_tenants keep_epoch", // its triggers
	},
	"internal/ops/mover": {
		reads: "erasures outcomes store streams",
		calls: "ensure_ranges import_tenant_part import_tenant_rows", // a move copies a tenant's rows of many tables, and makes room for its commands
	},
	"internal/store/tenantsql": {
		reads: "events store",
		calls: "check_tenant_return enable_tenants freeze_tenant note_tenant_change resume_tenant_timers store_arrived_work", // their writes must commit with the change of state
	},
	"internal/store/losses": {
		reads:   "findings store",
		inserts: "findings", // the store sees a loss, and lies below the owner; the rows belong to no program
	},
	"internal/store/placement": {
		reads: "tenants",
		calls: "purge_inboxes", // the part of a tenant's deletion that runs on the other shards
	},
	"telemetry":                     {reads: "shard"}, // not a query: the span attribute daybook.shard looks like one
	"internal/store/eventlog":       {reads: "deleted_events events outbox outbox_topics outcome_turn outcomes shapes store streams"},
	"internal/saga/flow":            {reads: "saga_commands"},
	"internal/store/tagsql":         {reads: "events store tagged_types"},
	"internal/evolution/names":      {reads: "consumers outbox_tails outcome_turn outcomes schedules segments subscribers"},
	"internal/ops/overview":         {reads: "operations placements saga_commands saga_names sagas shard shard_members tenant_moves tenants"},
	"internal/worker/parking":       {reads: "segments"},
	"internal/worker/registry":      {reads: "parked redrives subscribers suspects"},
	"internal/checks/release/bank":  {reads: "letters operations sagas timers"},
	"internal/checks/release/shop":  {reads: "consumers projection_versions sagas segments"},
	"internal/testkit/banktest":     {reads: "events"},
	"internal/testkit/livetest":     {reads: "members segments"},
	"internal/testkit/trickletest":  {reads: "events outbox sagas segments store"},
	"internal/worker/timers":        {reads: "tenants"},
	"internal/evolution/shapecheck": {reads: "consumers letters migrations operations outbox queued_commands saga_commands saga_drops saga_history saga_inputs saga_names sagas"},
	"internal/projection/versions":  {reads: "consumers erasures migrations outbox parked projection_checks segments subject_keys tenants", calls: "repeat_statistics"}, // it must commit with OnForget
	"internal/app/rehearsal":        {reads: "stream_snapshots"},
	"internal/projection/viewcheck": {reads: "projection_actions"},
	"internal/ops/transfer":         {reads: "erasures events keyring streams subject_keys"},
	"internal/messaging/delivery":   {reads: "store"},
	"internal/messaging/messagesql": {
		reads:   "store",
		inserts: "outbox", // Enqueue has only the caller's transaction, and no store
	},
	"internal/command/dispatch/queue": {reads: "operations outbox"},
	"internal/command/dispatch":       {reads: "outbox outcomes saga_commands saga_names sagas store"},
	"outbox/deadletter":               {reads: "letter_actions letters redrive_items redrives saga_names"},
	"projection":                      {reads: "checkpoints consumers events outbox parked projection_pending projection_versions segments store streams"},
	"internal/projection/watch":       {reads: "consumers parked projection_pending projection_versions segments streams"},
	"projection/admin":                {reads: "projection_checks"},
	"internal/projection/standby":     {reads: "epochs"},
	"saga/admin":                      {reads: "operations outbox_tails saga_commands saga_history saga_inputs saga_plan_items saga_plans sagas timers"},
	"internal/saga/store":             {reads: "events operations outcomes parked timers"},
	"saga/sagatest": {
		reads: "consumers outcome_turn saga_commands saga_history sagas segments timers",
		calls: "turn_outcomes", // simulates the expiry of idempotency keys
	},
	"internal/saga/scheduler": {reads: "timers"},
}

// partOf gives the packages that count as another, because they are parts of it.
var partOf = map[string]string{
	"eventstore/postgres":             "internal/store/pgstore",
	"internal/store/appendsql":        "internal/store/pgstore",
	"internal/store/eventindex":       "internal/store/pgstore",
	"internal/store/importer":         "internal/store/pgstore",
	"internal/store/migrator":         "internal/store/pgstore",
	"internal/store/streamread":       "internal/store/pgstore",
	"internal/command/dispatch/keyed": "internal/command/dispatch",
	"outbox/inbox":                    "internal/messaging/inboxworker",
	"saga/schedule":                   "internal/saga/scheduler",
	"internal/ops/scheduleadmin":      "internal/saga/scheduler",
}

func TestTablesHaveOneWriter(t *testing.T) {
	t.Parallel()
	files := readSources(t)
	maps.DeleteFunc(files, func(name, _ string) bool { // these programs seed and inspect their own databases
		return within(name, "bench") || within(name, "integration") || within(name, "examples")
	})
	maps.DeleteFunc(files, func(name, _ string) bool { return within(name, "internal/store/schema") }) // it names every table, and erasure reads those that have a Search
	owners := map[string]string{}
	for _, table := range inventory.Tables() {
		owners[table.Name] = table.Owner
	}
	for _, fault := range checkTables(files.texts(t), owners, tableRules) {
		t.Error(fault)
	}
}

// checkTables returns a message for each table access that the rules forbid, and for each unused rule.
func checkTables(texts map[string][]string, owners map[string]string, rules map[string]tableRule) (faults []string) {
	fault := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	store := parseSchema(texts)
	type permit struct{ pkg, name string }
	used := map[permit]bool{}
	for pkg, r := range rules {
		for name := range strings.FieldsSeq(r.reads + " " + r.calls) {
			used[permit{pkg, name}] = false
		}
		for table := range strings.FieldsSeq(r.inserts) {
			used[permit{pkg, "INSERT INTO " + table}] = false
		}
		for table := range strings.FieldsSeq(r.writes) {
			used[permit{pkg, "a write of " + table}] = false
		}
	}
	for _, table := range store.tables {
		if owners[table] == "" {
			fault("table %s has no owner: declare it in internal/store/schema", table)
		}
	}
	for file, all := range texts {
		if path.Ext(file) != ".go" {
			continue
		}
		pkg := cmp.Or(partOf[path.Dir(file)], path.Dir(file))
		for _, a := range store.accesses(strings.Join(all, ";")) {
			required := permit{pkg, a.table}
			if a.insert {
				required.name = "INSERT INTO " + a.table
			} else if a.write {
				required.name = cmp.Or(a.via, "a write of "+a.table)
			}
			switch _, permitted := used[required]; {
			case owners[a.table] == pkg:
			case permitted:
				used[required] = true
			case a.via != "":
				fault("%s writes %s through %s(): call %s instead", file, a.table, a.via, owners[a.table])
			case a.write:
				fault("%s writes %s: call %s instead", file, a.table, owners[a.table])
			default:
				fault("%s reads %s: call %s, or list the read in tableRules", pkg, a.table, owners[a.table])
			}
		}
	}
	for p, needed := range used {
		if !needed {
			fault("%s no longer uses %s: remove it from tableRules", p.pkg, p.name)
		}
	}
	slices.Sort(faults)
	return slices.Compact(faults)
}

func TestCheckTablesFindsFaults(t *testing.T) {
	t.Parallel()
	const tableB = `CREATE TABLE {schema}.b (n int);`
	owners := map[string]string{"a": "owner", "b": "other"}
	reader := tableRule{reads: "a"}
	for _, c := range []struct {
		sql, tables string
		rule        tableRule
		want        string
	}{
		{`"SELECT FROM {schema}.a FOR UPDATE"`, "", reader, ""},
		{`"SELECT {schema}.tidy()"`, "", tableRule{calls: "tidy"}, ""},
		{`"INSERT INTO {schema}.a"`, "", tableRule{inserts: "a"}, ""},
		{`"DELETE FROM {schema}.a"`, "", tableRule{inserts: "a"}, "writes a"},
		{`"SELECT FROM {schema}.a"`, "", tableRule{}, "other reads a"},
		{`"INSERT INTO {schema}.a VALUES (1)"`, "", reader, "other/x.go writes a: call owner"},
		{`"WITH x AS (update\n daybook.a SET n = 1) SELECT"`, "", reader, "writes a"},
		{`"DELETE FROM " + table`, "", reader, "writes a"},
		{`"TRUNCATE " + quote(schema) + ".a"`, "", reader, "writes a"},
		{`"SELECT {schema}.tidy()"`, "", reader, "writes a through tidy()"},
		{
			`"DELETE FROM {schema}.b"`, tableB + "CREATE TRIGGER t AFTER DELETE ON {schema}.b EXECUTE FUNCTION {schema}.clear();",
			tableRule{}, "writes a through clear()",
		},
		{`""`, `CREATE TABLE {schema}.c (n int);`, tableRule{}, "table c has no owner"},
		{`"TRUNCATE {schema}.a_1"`, `CREATE TABLE {schema}.a_1 PARTITION OF {schema}.a DEFAULT;`, reader, "writes a: call owner"},
		{`""`, "", reader, "no longer uses a"},
	} {
		files := sources{
			schemaDir + "/tables.sql":          `CREATE TABLE {schema}.a (n int);` + c.tables,
			schemaDir + "/functions/clear.sql": `CREATE FUNCTION {schema}.clear() RETURNS void AS $$ SELECT $s$text$s$; DELETE FROM {schema}.a $$;`,
			schemaDir + "/functions/tidy.sql":  `CREATE FUNCTION {schema}.tidy() RETURNS void AS $$ SELECT {schema}.clear() $$;`,
			"owner/x.go":                       `package owner; const sql = "DELETE FROM {schema}.a"`,
			"other/x.go":                       "package other; var sql = " + c.sql,
		}
		if strings.HasSuffix(c.sql, "table") {
			files["other/y.go"] = `package other; const table = "{schema}.a"`
		}
		got := strings.Join(checkTables(files.texts(t), owners, map[string]tableRule{"other": c.rule}), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", c.sql, got, c.want)
		}
	}
}
