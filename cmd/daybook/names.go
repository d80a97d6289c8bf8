package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/safetext"
)

// nameKind describes where the store keeps the names of one kind.
type nameKind struct {
	noun, plural string
	// sql selects the names, with duplicates. It may use $1, the name that is looked for.
	sql string
	// listed, if set, returns further names, such as those that an application has declared but not used yet.
	listed func(browse.Reader, context.Context) ([]string, error)
}

var (
	consumerNames   = nameKind{"consumer", "consumers", `SELECT consumer FROM {schema}.consumers`, nil}
	projectionNames = nameKind{"projection", "projections", `SELECT consumer FROM {schema}.consumers WHERE kind IN ('projection', 'inline')`, nil}
	versionNames    = nameKind{"consumer version", "versions", `SELECT consumer || ' v' || version FROM {schema}.consumers`, nil}
	groupNames      = nameKind{"group", "groups", `SELECT fingerprint FROM {schema}.letters`, nil}
	redriveIDs      = nameKind{"plan", "plans", `SELECT redrive::text FROM {schema}.redrives`, nil}
	sagaPlanIDs     = nameKind{"plan", "plans", `SELECT plan::text FROM {schema}.saga_plans`, nil}
	streamIDs       = nameKind{"stream", "streams", neighborsSQL("streams", "stream_id", "version > 0"), nil}
	subjectIDs      = nameKind{"subject", "subjects", neighborsSQL("subject_keys", "subject", "had_key"), nil}
	eventTypeNames  = nameKind{"event type", "event types", `SELECT type FROM {schema}.events`, nil}
	categoryNames   = nameKind{"category", "categories", `
SELECT $1 FROM {schema}.streams WHERE stream_id >= $1 || '-' AND stream_id < $1 || '.'`, browse.Reader.Categories}
	sagaNames = nameKind{"saga", "sagas", `
SELECT saga FROM {schema}.saga_names
UNION ALL SELECT substr(consumer, 6) FROM {schema}.consumers WHERE kind = 'saga' AND consumer NOT LIKE '%-replies'
UNION ALL SELECT saga FROM {schema}.sagas`, nil}
	topicNames = nameKind{"topic", "topics", `
SELECT topic FROM {schema}.outbox_topics UNION ALL SELECT topic FROM {schema}.outbox_tails
UNION ALL SELECT topic FROM {schema}.letters WHERE topic <> '' UNION ALL SELECT topic FROM {schema}.outbox`, nil}
	messageTypeNames = nameKind{"message type", "message types", `
SELECT type FROM {schema}.letters UNION ALL SELECT type FROM {schema}.operations UNION ALL SELECT type FROM {schema}.events`, nil}
)

// neighborsSQL selects the keys of a large table that sort next to $1, or next to $1 in lower case.
func neighborsSQL(table, key, condition string) string {
	return fmt.Sprintf(`
SELECT n.%[2]s FROM unnest(ARRAY[$1, lower($1)]) v, LATERAL (
  (SELECT * FROM {schema}.%[1]s WHERE %[2]s < v ORDER BY %[2]s DESC LIMIT 500) UNION ALL
  (SELECT * FROM {schema}.%[1]s WHERE %[2]s >= v ORDER BY %[2]s LIMIT 500)) n WHERE %[3]s`, table, key, condition)
}

// lookUp returns "" if name exists. Otherwise it returns a text that lists the nearest names. It also returns "" if the
// tables are missing or may not be read, because the command itself either reports that or does not need them.
func (k nameKind) lookUp(ctx context.Context, r browse.Reader, name string) (nearest string, err error) {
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
		nearest = describeNearest(k.plural, name, append(names, stored...))
	}
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return "", nil
	}
	return nearest, err
}

// describeNearest lists up to five of the names, those most similar to name first.
func describeNearest(plural, name string, names []string) string {
	const shown = 5
	distance := map[string]int{}
	for _, n := range names {
		distance[n] = editDistance(strings.ToLower(safetext.Shorten(name, 100)), strings.ToLower(safetext.Shorten(n, 100)))
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(distance[a]-distance[b], strings.Compare(a, b)) })
	names, label := slices.Compact(names), "known "
	if len(names) == 0 {
		return "there are no " + plural
	} else if len(names) > shown {
		names, label = names[:shown], "nearest "
	}
	return label + plural + ": " + sanitize(strings.Join(names, ", "), 1000)
}

// givenName is a name from the command line.
type givenName struct {
	kind  nameKind
	value string
}

// require makes withDatabase refuse to run the command unless the names exist. Use it for filters, where a misspelled
// name would look like an empty result. Empty names are ignored.
func (s *settings) require(kind nameKind, names ...string) {
	for _, name := range names {
		s.required = append(s.required, givenName{kind, name})
	}
}

// suggest makes withDatabase add the nearest names to a refusal if name does not exist. Use it for commands that
// refuse an unknown name themselves.
func (s *settings) suggest(kind nameKind, name string) {
	s.suggested = append(s.suggested, givenName{kind, name})
}

// checkNames returns an error for the first name that does not exist. If refusal is not nil, it extends that error.
func (s *settings) checkNames(ctx context.Context, db pgsql.DB, names []givenName, refusal error) error {
	for _, n := range names {
		if n.value == "" || pgsql.CheckSchema(s.schema) != nil { // the command reports an invalid schema
			continue
		}
		switch nearest, err := n.kind.lookUp(ctx, browse.Reader{DB: db, Schema: s.schema}, n.value); {
		case err != nil:
			return cmp.Or(refusal, fmt.Errorf("look up %s %.200q: %w", n.kind.noun, n.value, err))
		case nearest != "" && refusal != nil:
			return fmt.Errorf("%w; %s", refusal, nearest)
		case nearest != "":
			return &exitError{exitRefused, fmt.Errorf("no %s %.200q; %s", n.kind.noun, n.value, nearest)}
		}
	}
	return refusal
}
