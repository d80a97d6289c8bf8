package appendsql

import (
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// maxSmallEvents is the most events that [Statements.Small] accepts, because its statement returns one row per event.
const maxSmallEvents = 16

// For an append of a few events, PostgreSQL spends most of its time initializing the plan. These statements therefore
// have as few plan nodes as possible.
const (
	updateSmallSQL = `
  UPDATE {schema}.streams SET version = ($2::bigint[])[cardinality($2::bigint[])], last_event_id = ($4::uuid[])[cardinality($4::uuid[])]`

	headSmallSQL = `
WITH h AS (` + updateSmallSQL + `
   WHERE stream_id = $1 AND version + 1 = ($2::bigint[])[1] AND NOT closed AND ` + noStoredIDs + `
     AND ` + followsSQL + `
  RETURNING partition, partition_key, coalesce($3::timestamptz, clock_timestamp()) AS at)`

	insertSmallSQL = `
  INSERT INTO {schema}.events (stream_id, version, recorded_at, partition, partition_key, id, type, data,
         content_type, schema_version, flags, tenant, correlation_id, causation_id, actor, headers)
  SELECT $1, unnest($2::bigint[]), h.at, h.partition, h.partition_key, unnest($4::uuid[]), unnest($5::text[]), unnest($6::bytea[]),
         $7::text, $8::int, $9::int, $10::text, $11::text, $12::text, $13::text, $14::bytea
    FROM h
  RETURNING position, partition, partition_key, recorded_at`

	// The condition is evaluated once, before ins starts and its trigger registers the transaction as a writer. The
	// statement therefore does not hold back the safe head while it waits for the stream's lock.
	resultSmallSQL = `
SELECT position, partition, partition_key, recorded_at FROM ins WHERE EXISTS (SELECT FROM h)`

	// These follow a head.
	plainSmallSQL = `, ins AS (` + insertSmallSQL + `)` + resultSmallSQL
	wholeSmallSQL = `, ins AS (` + insertSmallSQL + `, version)` + wholeOneSQL + resultSmallSQL
)

// forOneEvent replaces the arrays of a small statement with scalars, which need no plan node to unnest them.
func forOneEvent(sql string) string {
	return strings.NewReplacer(
		"($2::bigint[])[cardinality($2::bigint[])]", "$2::bigint", "($2::bigint[])[1]", "$2::bigint", "unnest($2::bigint[])", "$2::bigint",
		"($4::uuid[])[cardinality($4::uuid[])]", "$4::uuid",
		"unnest($4::uuid[])", "$4::uuid", "unnest($5::text[])", "$5::text", "unnest($6::bytea[])", "$6::bytea",
	).Replace(sql)
}

// Small is a faster [Statements.One] for the usual append: a few events with equal metadata, to an existing stream,
// published on one topic or not at all. The statement returns the position, partition, partition key and time of each
// stored event. It needs no earlier lock on the stream, but does not tell why it stored nothing.
func (s *Statements) Small(r *Rows, at *time.Time, w eventstore.Write) (sql string, args []any, ok bool) {
	expected, _ := w.Expected.Exact()
	sql, args, ok = s.small.choose(r, at, expected)
	if !ok {
		return "", nil, false
	}
	return sql, append(args, Followed(w), w.Follows.Position), true
}

// smallStatements has the statements for one event, and those for a few.
type smallStatements struct{ one, few variants }

func newSmallStatements(plain, whole string) smallStatements {
	return smallStatements{one: variants{plain: forOneEvent(plain), whole: forOneEvent(whole)}, few: variants{plain: plain, whole: whole}}
}

func (s *smallStatements) choose(r *Rows, at *time.Time, expected eventstore.Version) (sql string, args []any, ok bool) {
	c := &r.events
	if expected == 0 || len(c.ids) > maxSmallEvents || r.Mapped() > 0 || len(r.runs.topics) > 0 && !r.isSingleRun() || !c.equalMetadata() {
		return "", nil, false
	}
	v, args := &s.few, make([]any, 0, 17)
	if len(c.ids) == 1 {
		v, args = &s.one, append(args, c.streams[0], int64(expected)+1, at, c.ids[0], c.types[0], c.data[0])
	} else {
		versions := make([]int64, len(c.ids))
		for i := range versions {
			versions[i] = int64(expected) + int64(i) + 1
		}
		args = append(args, c.streams[0], versions, at, c.ids, c.types, c.data)
	}
	args = c.appendSharedMetadata(args)
	if r.isSingleRun() {
		return v.whole, append(args, r.runs.topics[0]), true
	}
	return v.plain, args, true
}

// isSingleRun reports whether a single outbox row publishes all events.
func (r *Rows) isSingleRun() bool {
	return len(r.runs.topics) == 1 && r.runs.first[0] == 1 && int(r.runs.last[0]) == len(r.events.ids)
}

// appendSharedMetadata appends one value for each column that equalMetadata compares.
func (c *columns) appendSharedMetadata(args []any) []any {
	return append(args, c.contentTypes[0], c.schemaVersions[0], c.flags[0], c.tenants[0], c.correlations[0], c.causations[0], c.actors[0], c.headers[0])
}

func (c *columns) equalMetadata() bool {
	return max(len(collapseIfEqual(c.contentTypes)), len(collapseIfEqual(c.schemaVersions)), len(collapseIfEqual(c.flags)), len(collapseIfEqual(c.tenants)),
		len(collapseIfEqual(c.correlations)), len(collapseIfEqual(c.causations)), len(collapseIfEqual(c.actors)), len(collapseBytesIfEqual(c.headers))) == 1
}
