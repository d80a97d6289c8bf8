package progress

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// WorkKind says what a piece of [Work] waits for.
type WorkKind string

// The kinds of work. Each comment names the fields that the kind sets beside the consumer.
const (
	Behind        WorkKind = "behind"         // events or messages wait for a consumer: Position, or Count
	Queued        WorkKind = "queued"         // events wait in the queue of an inline view: Count; or commands wait in their table
	NoWorker      WorkKind = "no worker"      // no process runs the consumer
	Halted        WorkKind = "halted"         // the consumer cannot run: Detail says why, such as "paused"
	Retrying      WorkKind = "retrying"       // a blocked key will resume by itself: Detail is its failure, if known
	DeadLetter    WorkKind = "dead letter"    // a blocked key waits for an operator: Detail is the key, if known
	ReadsTopic    WorkKind = "reads topic"    // a projection sees only what is published
	FailedCommand WorkKind = "failed command" // a command waits for an operator: Detail is its ID
	HeadHeld      WorkKind = "head held"      // a transaction holds back the safe head: Detail describes it
	Other         WorkKind = "other"          // Detail describes work of another package
)

// Work is one piece of unfinished work. The caller words it, because the remedy depends on the operation that waits.
type Work struct {
	Kind WorkKind
	// Consumer and ConsumerKind are zero if the work belongs to no consumer.
	Consumer     registry.Ref
	ConsumerKind registry.Kind
	// Position is a checkpoint, and Count a number of events.
	Position, Count int64
	Detail          string
}

// A Question is a query that selects [Work]. Unless it takes arguments, it concerns the tenant $1, or the whole store if
// that is empty, and the events up to position $2.
type Question string

// maxPending limits the result of [Pending].
const maxPending = 5

// Pending returns the first five pieces of work that the questions find. It uses one statement, so it cannot miss work
// that passes from one worker to another.
func Pending(ctx context.Context, db pgsql.DB, schema, tenant string, upTo int64, questions ...Question) ([]Work, error) {
	parts := make([]string, len(questions))
	for i, q := range questions {
		parts[i] = "(" + string(q) + ")"
	}
	rows, _ := db.Query(ctx, pgsql.Expand(`SELECT w.* FROM (SELECT $1::text, $2::bigint) arguments, (`+strings.Join(parts, " UNION ALL ")+` LIMIT `+strconv.Itoa(maxPending)+`) w`, schema), tenant, upTo)
	return CollectWork(rows)
}

// CollectWork reads and closes the rows of a [Question].
func CollectWork(rows pgx.Rows) ([]Work, error) {
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (w Work, err error) {
		err = row.Scan(&w.Consumer.Name, &w.Consumer.Version, &w.ConsumerKind, &w.Kind, &w.Position, &w.Count, &w.Detail)
		return w, err
	})
}

// selectWork begins a Question about the row c of consumers.
func selectWork(kind WorkKind, position, count, detail string) string {
	return fmt.Sprintf("SELECT c.consumer, c.version, c.kind, '%s', %s::bigint, %s::bigint, %s", kind, position, count, detail)
}

func withoutConsumer(kind WorkKind, details string) Question {
	return Question(fmt.Sprintf("SELECT '', 0, '', '%s', 0::bigint, 0::bigint, d.detail FROM (%s) d(detail)", kind, details))
}

// Described turns a query of texts into work of the kind [Other].
func Described(texts string) Question { return withoutConsumer(Other, texts) }

const (
	withBuilds = `{schema}.consumers c LEFT JOIN {schema}.projection_versions v USING (consumer, version)`
	isActive   = `c.kind = 'projection' AND v.role = 'active'`
)

var handlesEvent = upcast.SelectsSQL("coalesce(v.types, '{}')")

// The questions of a move.
var (
	// ViewsBehind finds the active projections that have yet to process an event, and SagasBehind the sagas.
	ViewsBehind = viewsBehind("v.role = 'active'")
	SagasBehind = behind(registry.IsSagaEventsSQL("c"))
	// RetiredViewsBehind is ViewsBehind for the retired versions that old code still reads, because a process runs them.
	RetiredViewsBehind = viewsBehind(`v.role = 'retired' AND c.state = 'running' AND c.fingerprint <> 'handlers' AND (v.seen_until > clock_timestamp() OR EXISTS (
  SELECT FROM {schema}.segments own WHERE own.consumer = c.consumer AND own.version = c.version AND ` + registry.HasWorkerSQL("own") + `))`)

	// Stuck finds the work that only an operator can finish.
	Stuck = Question(selectWork(DeadLetter, "0", "0", "p.sequence")+`
  FROM `+withBuilds+` JOIN {schema}.parked p USING (consumer, version)
 WHERE p.state = 'parked' AND coalesce(v.role = 'active', true)
   AND ($1 = '' OR {schema}.tenant_of(p.sequence) = $1 AND NOT `+registry.KindSQL("c.kind", registry.Kind.IsForeign)+`)
UNION ALL `) + withoutConsumer(FailedCommand, `SELECT f.id::text FROM {schema}.failed_commands f WHERE $1 IN ('', f.tenant)`)

	// Unserved finds the active projections that do not run in all segments.
	Unserved = Question(selectWork(NoWorker, "0", "0", "''") + ` FROM ` + withBuilds + `, LATERAL (` + registry.SummarySQL("c.consumer", "c.version") + `) g
 WHERE ` + isActive + ` AND (c.state <> 'running' OR g.leased < g.segments)`)

	// Subscribed finds the projections that read a topic, unless they are retired.
	Subscribed = Question(selectWork(ReadsTopic, "0", "0", "''") + ` FROM ` + withBuilds + ` WHERE v.role <> 'retired' AND NOT ` + registry.ReadsLogSQL("c.source"))
)

// viewsBehind is [behind] for projections, with the queues of the inline ones.
func viewsBehind(condition string) Question {
	return behind("c.kind = 'projection' AND "+condition) + " UNION ALL " + Question(selectWork(Queued, "0", "count(*)", "''")+`
  FROM `+withBuilds+` JOIN {schema}.projection_pending p USING (consumer, version) JOIN `+eventlog.RangeSQL("e.position, e.tenant", "0", "$2")+` e USING (position)
 WHERE `+condition+` AND $1 IN ('', e.tenant) GROUP BY c.consumer, c.version`)
}

// behind finds the backlogs and segments that have yet to process an event, among the consumers of the log that meet a
// condition.
func behind(condition string) Question {
	return Question(selectWork(Behind, "b.first_position - 1", "b.queued", "''") + `
  FROM ` + withBuilds + ` JOIN (` + parking.BacklogsSQL + `) b USING (consumer, version)
 WHERE $1 IN ('', b.tenant) AND b.first_position <= $2 AND ` + condition + `
UNION ALL ` + selectWork(Behind, "g.floor", "0", "''") + `
  FROM ` + withBuilds + ` JOIN {schema}.segments g USING (consumer, version),
       LATERAL (SELECT FROM ` + eventlog.RangeSQL("e.tenant, e.partition, e.type, e.headers", "g.floor", "$2") + ` e
                 WHERE $1 IN ('', e.tenant) AND e.partition BETWEEN g.first_partition AND g.last_partition AND ` + handlesEvent + ` LIMIT 1) e
 WHERE ` + registry.ReadsLogSQL("c.source") + ` AND ` + condition)
}

// StreamReaders finds the consumers that still need an event or message of a stream, up to a position. The arguments are
// SQL expressions.
func StreamReaders(stream, upTo string) Question {
	return Question(selectReader("p.parked") + `
  FROM ` + eventlog.StreamSQL(stream) + ` s CROSS JOIN ` + withBuilds + `, ` + lowestCheckpoint + `,
       LATERAL (SELECT bool_or(p.state = 'parked') IS TRUE AS parked, count(*) AS n FROM {schema}.parked p
                 WHERE p.consumer = c.consumer AND p.version = c.version AND p.first_position <= ` + upTo + `
                   AND p.sequence IN (s.key, format('` + control.TenantKey("%s") + `', {schema}.tenant_of(s.stream_id)))) p
 WHERE p.n > 0 OR (v.role = 'active' OR ` + registry.IsSagaEventsSQL("c") + `) AND EXISTS (
       SELECT FROM (` + parking.BacklogsSQL + `) b, LATERAL ` + eventlog.OfStreamSQL("e.position, e.partition, e.type, e.headers", "s.stream_id") + ` e
        WHERE b.consumer = c.consumer AND b.version = c.version AND b.tenant = {schema}.tenant_of(s.stream_id)
          AND e.partition BETWEEN b.partition AND b.last_partition AND e.position >= b.first_position AND ` + handlesEvent + `)
    OR g.floor < ` + upTo + ` AND (
       (v.role = 'active' OR ` + registry.IsSagaEventsSQL("c") + `) AND EXISTS (
         SELECT FROM ` + eventlog.OfStreamSQL("e.position, e.type, e.headers", "s.stream_id") + ` e WHERE e.position > g.floor AND ` + handlesEvent + `)
    OR ` + awaitsMessage(upTo, "(m.key = s.key OR c.kind = 'saga' AND m.type = 'daybook.command.reply')") + `)`)
}

// TenantReaders is like [StreamReaders] for a tenant that is being removed. It finds only relays and subscribers, for
// which a missing message would be a gap. Other consumers skip the tenant's events, or lose their effects.
func TenantReaders(tenant, upTo string) Question {
	return Question(selectReader("false") + ` FROM {schema}.consumers c, ` + lowestCheckpoint + `
 WHERE g.floor < ` + upTo + ` AND ` + awaitsMessage(upTo, "{schema}.tenant_of(m.key) = "+tenant))
}

const lowestCheckpoint = `LATERAL (SELECT min(g.floor) AS floor FROM {schema}.segments g WHERE g.consumer = c.consumer AND g.version = c.version) g`

func selectReader(parked string) string {
	return fmt.Sprintf(`
SELECT c.consumer, c.version, c.kind, CASE WHEN %s THEN '%s' WHEN c.state <> 'running' THEN '%s' ELSE '%s' END, coalesce(g.floor, 0), 0,
       CASE WHEN %[1]s OR c.state = 'running' THEN '' ELSE c.state END`, parked, DeadLetter, Halted, Behind)
}

// awaitsMessage is true if c, a relay or subscriber, has yet to receive a message m that meets a condition.
func awaitsMessage(upTo, condition string) string {
	return `EXISTS (
SELECT FROM ` + eventlog.MessagesSQL("o.topic, o.key, o.type, o.last_position", "g.floor", upTo) + ` m WHERE m.topic <> 'commands' AND ` + condition + `
   AND ` + registry.AwaitsMessageSQL("c", "m") + `)`
}
