package browse

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/saga/admin"
)

const (
	maxMatches  = 100 // of each kind
	maxPrefixed = 20
	maxSearch   = 2000 // bytes
)

// Saga is one run of a saga instance.
type Saga struct {
	Name string `json:"saga"`
	Key  string `json:"key"`
	Run  int    `json:"run"`
	// State and Detail are the Status and the Detail of Summary.
	State         string    `json:"state"`
	Detail        string    `json:"detail,omitempty" db:"-"`
	CorrelationID string    `json:"correlation_id"`
	StartedBy     string    `json:"started_by"`
	ChangedAt     time.Time `json:"changed_at"`

	// Start is not set in a trace, or if the event has been deleted.
	Start   StartEvent    `json:"start,omitzero" db:"-"`
	Summary admin.Summary `json:"-" db:"-"`
}

const sagaColumns = `s.saga, s.key, s.run, s.state, s.correlation_id, s.started_by::text, s.changed_at`

// summarize says where each of the sagas stands.
func (r Reader) summarize(ctx context.Context, sagas []Saga) error {
	keys, runs := map[string][]string{}, map[string][]int{}
	for _, s := range sagas {
		keys[s.Name] = append(keys[s.Name], s.Key)
		runs[s.Name] = append(runs[s.Name], s.Run)
	}
	for name := range keys {
		found, err := sagatools.Summarize(tenancy.Replace(ctx, ""), r.DB.(admin.DB), name, keys[name], runs[name], admin.InSchema(r.Schema))
		if err != nil {
			return err
		}
		for _, summary := range found {
			s := &sagas[slices.IndexFunc(sagas, Saga{Name: name, Key: summary.Key, Run: summary.Run}.isRun)]
			s.Summary, s.State, s.Detail = summary, summary.Status, summary.Detail()
		}
	}
	return nil
}

// DeadLetter is an open dead letter.
type DeadLetter struct {
	ID       string    `json:"id"`
	Consumer string    `json:"consumer"`
	Key      string    `json:"key"`
	State    string    `json:"state"`
	Type     string    `json:"type"`
	Error    string    `json:"error"`
	FailedAt time.Time `json:"failed_at"`
}

// Matches holds the streams, sagas and dead letters that have a key.
type Matches struct {
	Streams []Stream `json:"streams,omitempty"`
	// Sagas holds the runs that the streams have started. Of an instance with the key, it also holds the latest run and
	// the open ones.
	Sagas       []Saga       `json:"sagas,omitempty"`
	DeadLetters []DeadLetter `json:"dead_letters,omitempty"`
	// Prefixed holds up to 20 streams whose ID or key starts with the text. It is set only if nothing has the whole key.
	Prefixed []Stream `json:"prefixed,omitempty"`
	// Partial means that a limit was reached: 100 matches of one kind, or 500 categories.
	Partial bool `json:"partial"`
	// Gaps has sentences about what else may be missing.
	Gaps []string `json:"gaps,omitempty"`
	// Scope says what a search has looked for.
	Scope SearchScope `json:"-"`
}

// Empty reports whether nothing was found.
func (m Matches) Empty() bool {
	return len(m.Streams)+len(m.Sagas)+len(m.DeadLetters)+len(m.Prefixed) == 0
}

// SearchQuery is a text that a person has typed.
type SearchQuery struct {
	Text string
	// Tenant restricts the search. Without it, the search covers the tenant that Text names, or else all.
	Tenant string
	// After is the Next of the scope of an earlier search.
	After string
}

// Search finds a key by index lookups. "812", "Order 812" and "order-812" all find key 812 in every category and saga.
// It also finds the sagas that those streams have started.
func (r Reader) Search(ctx context.Context, q SearchQuery) (Matches, error) {
	m, err := r.findStreams(ctx, q)
	if err == nil {
		err = r.addRelated(ctx, &m, 0)
	}
	if err == nil && m.Empty() && !m.Scope.WholeKeysOnly {
		m.Prefixed, err = r.streams(ctx, hasPrefixSQL, maxPrefixed, m.Scope.Keys)
	}
	return m, err
}

// findStreams returns the scope of a query, and the streams that have one of its keys.
func (r Reader) findStreams(ctx context.Context, q SearchQuery) (m Matches, err error) {
	if err := q.Check(); err != nil {
		return m, err
	}
	categories, err := r.Categories(ctx)
	if err != nil {
		return m, err
	}
	if m.Scope, err = r.scopeOf(ctx, q, categories); err != nil {
		return m, err
	}
	m.Streams, err = r.streams(ctx, `s.stream_id = ANY (ARRAY(`+existingStreamsSQL+`))`, maxMatches, m.Scope.Keys)
	m.Partial = len(categories) == maxCategories || len(m.Streams) == maxMatches
	return m, err
}

// Check returns an [*eventstore.InvalidError] if the query cannot be searched for.
func (q SearchQuery) Check() error {
	if len(q.Text) > maxSearch {
		return invalid("search", safetext.Shorten(q.Text, 40), "is too long", "enter one ID or key")
	}
	return cmp.Or(checkText("search", q.Text), checkTenant(q.Tenant), checkText("after", q.After))
}

// existingStreamsSQL looks up each ID in $2. With that many IDs in one condition, the planner would read the whole table.
const existingStreamsSQL = `
  SELECT t.stream_id FROM unnest($2::text[]) k(id),
         LATERAL (SELECT stream_id FROM {schema}.streams WHERE stream_id = k.id AND version > 0 LIMIT 1) t LIMIT $1`

// hasPrefixSQL reads a bounded run of the index for each prefix in $2, and only where its first entry matches.
const hasPrefixSQL = `s.stream_id = ANY (ARRAY(
  SELECT t.stream_id FROM unnest($2::text[]) p(prefix), LATERAL (
    SELECT stream_id FROM {schema}.streams
     WHERE stream_id >= p.prefix AND starts_with((SELECT min(stream_id) FROM {schema}.streams WHERE stream_id >= p.prefix), p.prefix)
     ORDER BY stream_id LIMIT $1) t
   WHERE starts_with(t.stream_id, p.prefix) LIMIT $1))`

func distinct(texts []string) []string {
	slices.Sort(texts)
	return slices.DeleteFunc(slices.Compact(texts), func(text string) bool { return text == "" })
}

// asSagaKey returns the key of a tenant's saga instance that is named after a stream ID or partition key.
func asSagaKey(stored string) string {
	tenant := tenancy.OfKey(stored)
	return tenancy.Prefix(tenant, tenancy.TrimKey(tenant, stored))
}

// idOf returns the name of a stream without its category.
func idOf(stream string) string {
	_, id, _ := strings.Cut(stream, "-")
	return id
}

// keysOf returns the keys that saga instances and dead letters derive from a stream's ID and partition key.
func keysOf(s Stream) []string {
	return []string{s.ID, idOf(s.ID), s.PartitionKey, asSagaKey(s.ID), asSagaKey(s.PartitionKey)}
}

// addRelated adds the sagas and dead letters with a key of the streams or the scope of m, and the sagas that the streams
// have started. For version, see [Reader.OfStream].
func (r Reader) addRelated(ctx context.Context, m *Matches, version int64) error {
	var keys []string
	for _, s := range m.Streams {
		keys = append(keys, keysOf(s)...)
	}
	names, err := pgx.CollectRows(r.query(ctx, sagaNamesSQL+` SELECT saga FROM n WHERE saga IS NOT NULL`), pgx.RowTo[string])
	if err != nil {
		return wrap("sagas", err)
	}
	m.Sagas, err = collect[Saga]("sagas", r.query(ctx, sagasByKeySQL, distinct(slices.Concat(keys, m.Scope.sagaKeys)), maxMatches))
	if err != nil {
		return err
	}
	if len(m.Scope.IDs) > 0 {
		var foreign []string
		if err := r.DB.QueryRow(ctx, pgsql.Expand(letterKeysSQL, r.Schema), pgx.QueryExecModeExec, m.Scope.IDs, m.Scope.Tenant).Scan(&foreign); err != nil {
			return wrap("dead letters", err)
		}
		keys = append(keys, foreign...)
	}
	m.DeadLetters, err = collect[DeadLetter]("dead letters", r.query(ctx, deadLettersByKeySQL, distinct(slices.Concat(keys, m.Scope.letterKeys)), maxMatches))
	if err != nil {
		return err
	}
	m.Partial = m.Partial || max(len(m.Sagas), len(m.DeadLetters)) == maxMatches
	if err := r.addStarted(ctx, m, names, version); err != nil {
		return err
	}
	return r.describeSagas(ctx, m)
}

// The key is not the first column of any index, so these queries first list the few values of the leading columns.
const (
	sagaNamesSQL = `
WITH RECURSIVE n(saga) AS (
  SELECT min(saga) FROM {schema}.sagas
  UNION ALL
  SELECT (SELECT min(saga) FROM {schema}.sagas WHERE saga > n.saga) FROM n WHERE n.saga IS NOT NULL)`

	sagasByKeySQL = sagaNamesSQL + `
SELECT ` + sagaColumns + ` FROM (
  SELECT s.*, max(s.run) OVER (PARTITION BY s.saga, s.key) AS latest
    FROM n, unnest($1::text[]) k(key),
         LATERAL (SELECT * FROM {schema}.sagas WHERE saga = n.saga AND key = k.key ORDER BY run DESC LIMIT $2) s) s
 WHERE s.run = s.latest OR s.ended_at IS NULL
 ORDER BY s.stuck = '', s.ended_at IS NOT NULL, s.saga, s.key, s.run LIMIT $2`

	openDeadLetters = `{schema}.letters WHERE state IN ('retrying', 'parked')`

	letterQueuesSQL = `
WITH RECURSIVE c AS (
  (SELECT consumer, version, topic FROM ` + openDeadLetters + ` ORDER BY 1, 2, 3 LIMIT 1)
  UNION ALL
  SELECT n.* FROM c, LATERAL (SELECT consumer, version, topic FROM ` + openDeadLetters + `
                                 AND (consumer, version, topic) > (c.consumer, c.version, c.topic) ORDER BY 1, 2, 3 LIMIT 1) n)`

	deadLettersByKeySQL = letterQueuesSQL + `
SELECT l.letter::text, l.consumer, l.sequence, l.state, l.type, coalesce(l.errors[1], ''), l.last_failed_at
  FROM c, LATERAL (SELECT * FROM ` + openDeadLetters + ` AND consumer = c.consumer AND version = c.version AND topic = c.topic
                      AND sequence = ANY ($1::text[]) ORDER BY sequence, position LIMIT $2) l
 ORDER BY l.position, l.letter LIMIT $2`
)

// letterKeysSQL finds the keys with one of the IDs $1 among the first open dead letters. Those of an inbox can have a
// category or a tenant that the store does not know.
var letterKeysSQL = `
SELECT ARRAY(
  SELECT l.sequence FROM (SELECT sequence, tenant FROM ` + openDeadLetters + ` ORDER BY consumer, version, topic, sequence LIMIT 1000) l
   WHERE $2 IN ('', l.tenant) AND ` + tenantsql.HasIDSQL("l.tenant", "l.sequence", "$1::text[]") + `)`
