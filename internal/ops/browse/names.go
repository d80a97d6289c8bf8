package browse

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// NameKind describes where the store keeps the names of one kind, to check a name that an operator has typed.
type NameKind struct {
	Noun, plural string
	// sql selects the names, cheapest source first and with duplicates. It may use $1, the name that is looked up.
	sql string
	// listed, if set, returns further names.
	listed func(Reader, context.Context) ([]string, error)
}

// The kinds of names. A type or category exists if it is stored, or if an application has declared it. A version is
// written as "orders v1". A subject exists if it has or had a key.
var (
	ConsumerNames    = NameKind{"consumer", "consumers", `SELECT consumer FROM (` + registry.RegisteredSQL() + `) c`, nil}
	RetirableNames   = NameKind{"consumer", "consumers", ConsumerNames.sql, Reader.mirrors}
	VersionNames     = NameKind{"consumer version", "versions", `SELECT consumer || ' v' || version FROM (` + registry.RegisteredSQL() + `) c`, nil}
	ProjectionNames  = NameKind{"projection", "projections", `SELECT consumer FROM (` + registry.RegisteredSQL(registry.Projection, registry.Inline) + `) c`, nil}
	TenantNames      = NameKind{"tenant", "tenants", tenantsql.ExceptSQL(), nil}
	LetterOwnerNames = NameKind{"tenant", "tenants", tenantsql.ExceptSQL() + ` UNION SELECT tenant FROM {schema}.letters WHERE tenant <> ''`, nil}
	TenantViewNames  = NameKind{"per-tenant view", "per-tenant views", versions.PerTenantViewsSQL, nil}
	GroupNames       = NameKind{"group", "groups", `SELECT fingerprint FROM {schema}.letters`, nil}
	RedriveNames     = NameKind{"plan", "plans", `SELECT redrive::text FROM {schema}.redrives`, nil}
	SagaPlanNames    = NameKind{"plan", "plans", `SELECT plan::text FROM {schema}.saga_plans`, nil}
	StreamNames      = NameKind{"stream", "streams", neighborsSQL("streams", "stream_id", "version > 0"), nil}
	SubjectNames     = NameKind{"subject", "subjects", neighborsSQL("subject_keys", "subject", "had_key"), nil}
	CategoryNames    = NameKind{"category", "categories", categoriesSQL, Reader.Categories}
	SagaNames        = NameKind{"saga", "sagas", sagasSQL, nil}
	TopicNames       = NameKind{"topic", "topics", topicsSQL, nil}
	EventTypeNames   = NameKind{"event type", "event types", eventlog.TypesSQL, Reader.declaredEvents}
	CommandTypeNames = NameKind{"command type", "command types", commandsSQL + ` UNION ALL SELECT type FROM {schema}.failed_commands UNION ALL SELECT type FROM {schema}.command_types`, nil}
	MessageTypeNames = NameKind{"message type", "message types",
		`SELECT type FROM {schema}.letters UNION ALL ` + commandsSQL + ` UNION ALL ` + eventlog.TypesSQL, Reader.declaredEvents}
)

var (
	categoriesSQL = `
SELECT substr(scope, 11) FROM {schema}.shapes WHERE scope LIKE 'aggregate %'
UNION ALL SELECT $1 FROM {schema}.streams WHERE stream_id >= $1 || '-' AND stream_id < $1 || '.'`

	sagasSQL = registry.SagasSQL + ` UNION ALL SELECT saga FROM {schema}.sagas`

	topicsSQL = `
SELECT topic FROM {schema}.outbox_tails
UNION ALL SELECT topic FROM {schema}.letters WHERE topic <> '' UNION ALL ` + eventlog.TopicsSQL

	commandsSQL = `
SELECT name #>> '{}' FROM {schema}.shapes, jsonb_path_query(record, '$.declared[*].name') name WHERE scope = 'commands'
UNION ALL SELECT type FROM {schema}.operations UNION ALL ` + eventlog.CommandsSQL("o.type", "0") + `
UNION ALL SELECT type FROM {schema}.queued_commands`
)

func (r Reader) declaredEvents(ctx context.Context) (names []string, _ error) {
	types, err := r.EventTypes(ctx)
	for _, t := range types {
		names = append(names, t.Type)
	}
	return names, err
}

func (r Reader) mirrors(ctx context.Context) ([]string, error) {
	views, err := mirror.Views(ctx, r.DB, r.Schema)
	return slices.Collect(maps.Keys(views)), err
}

// LookUp returns "" if name exists. Otherwise it returns a text that lists the nearest names. It also returns "" if the
// tables are missing or may not be read. The caller's own query either reports that, or does not need those tables.
func (k NameKind) LookUp(ctx context.Context, r Reader, name string) (nearest string, err error) {
	var names []string
	if k.listed != nil {
		names, err = k.listed(r, ctx)
	}
	exists, from := slices.Contains(names, name), pgsql.Expand(` FROM (`+k.sql+`) n(name) WHERE name`, r.Schema)
	if err == nil && !exists {
		err = r.DB.QueryRow(ctx, `SELECT EXISTS (SELECT`+from+` = $1::text)`, pgx.QueryExecModeExec, safetext.Clean(name)).Scan(&exists)
	}
	if err == nil && !exists {
		var stored []string
		err = r.DB.QueryRow(ctx, `SELECT ARRAY(SELECT DISTINCT name FROM (SELECT name`+from+` <> $1::text LIMIT 100000) first)`,
			pgx.QueryExecModeExec, safetext.Clean(name)).Scan(&stored)
		nearest = Nearest(k.plural, name, append(names, stored...))
	}
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return "", nil
	}
	return nearest, err
}

// Nearest lists up to five of the names, those most similar to name first.
func Nearest(plural, name string, names []string) string {
	const shown = 5
	distance := map[string]int{}
	for _, n := range names {
		distance[n] = EditDistance(strings.ToLower(safetext.Shorten(name, 100)), strings.ToLower(safetext.Shorten(n, 100)))
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(distance[a]-distance[b], strings.Compare(a, b)) })
	names, label := slices.Compact(names), "known "
	if len(names) == 0 {
		return "there are no " + plural
	} else if len(names) > shown {
		names, label = names[:shown], "nearest "
	}
	return label + plural + ": " + safetext.Printable(safetext.Shorten(strings.Join(names, ", "), 1000))
}

// neighborsSQL selects the keys of a large table that sort next to $1, or next to $1 in lower case.
func neighborsSQL(table, key, condition string) string {
	return fmt.Sprintf(`
SELECT n.%[2]s FROM unnest(ARRAY[$1, lower($1)]) v, LATERAL (
  (SELECT * FROM {schema}.%[1]s WHERE %[2]s < v ORDER BY %[2]s DESC LIMIT 500) UNION ALL
  (SELECT * FROM {schema}.%[1]s WHERE %[2]s >= v ORDER BY %[2]s LIMIT 500)) n WHERE %[3]s`, table, key, condition)
}

// EditDistance returns the Levenshtein distance between a and b, in bytes.
func EditDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			above := row[j+1]
			substitution := diagonal
			if a[i] != b[j] {
				substitution++
			}
			row[j+1] = min(substitution, row[j]+1, above+1)
			diagonal = above
		}
	}
	return row[len(b)]
}
