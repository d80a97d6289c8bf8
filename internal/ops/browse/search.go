package browse

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/safetext"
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
	// State is "stuck", "paused" or the stored state.
	State string `json:"state"`
	// Detail says why the instance is stuck or paused, or which input it awaits.
	Detail        string    `json:"detail,omitempty"`
	CorrelationID string    `json:"correlation_id"`
	StartedBy     string    `json:"started_by"`
	ChangedAt     time.Time `json:"changed_at"`
}

const sagaColumns = `s.saga, s.key, s.run,
       CASE WHEN s.stuck <> '' THEN 'stuck' WHEN s.paused_at IS NOT NULL THEN 'paused' ELSE s.state END,
       CASE WHEN s.stuck <> '' THEN concat_ws(': ', nullif(s.stuck_step, ''), coalesce(nullif(s.stuck_text, ''), s.stuck))
            WHEN s.paused_at IS NOT NULL THEN s.paused_why ELSE s.awaits END,
       s.correlation_id, s.started_by::text, s.changed_at`

// DeadLetter is an open dead letter.
type DeadLetter struct {
	ID, Consumer, Key, State, Type, Error string
	FailedAt                              time.Time
}

// Matches holds the streams, sagas and dead letters that have a key.
type Matches struct {
	Streams     []Stream
	Sagas       []Saga // the latest run of each instance, and earlier ones that are open
	DeadLetters []DeadLetter
	// Prefixed holds up to 20 streams whose ID or key starts with the text. It is set only if nothing has the whole key.
	Prefixed []Stream
	// Partial means that a limit was reached: 100 matches of one kind, or 500 categories.
	Partial bool
}

// Empty reports whether nothing was found.
func (m Matches) Empty() bool {
	return len(m.Streams)+len(m.Sagas)+len(m.DeadLetters)+len(m.Prefixed) == 0
}

// Search finds a key by index lookups. "812", "Order 812" and "order-812" all find key 812 in every category and saga.
func (r Reader) Search(ctx context.Context, text string) (Matches, error) {
	if len(text) > maxSearch {
		return Matches{}, invalid("search", safetext.Shorten(text, 40), "is too long", "enter one ID or key")
	}
	if err := checkText("search", text); err != nil {
		return Matches{}, err
	}
	categories, err := r.Categories(ctx)
	if err != nil {
		return Matches{}, err
	}
	keys := searchKeys(text, categories)
	streams, err := r.streams(ctx, `s.stream_id = ANY ($2::text[])`, maxMatches, keys)
	if err != nil {
		return Matches{}, err
	}
	m, err := r.Related(ctx, streams, keys...)
	m.Partial = m.Partial || len(categories) == maxCategories
	if err == nil && m.Empty() {
		m.Prefixed, err = r.streams(ctx, hasPrefixSQL, maxPrefixed, keys)
	}
	return m, err
}

// hasPrefixSQL reads a bounded run of the index for each prefix in $2, and only where its first entry matches.
const hasPrefixSQL = `s.stream_id = ANY (ARRAY(
  SELECT t.stream_id FROM unnest($2::text[]) p(prefix), LATERAL (
    SELECT stream_id FROM {schema}.streams
     WHERE stream_id >= p.prefix AND starts_with((SELECT min(stream_id) FROM {schema}.streams WHERE stream_id >= p.prefix), p.prefix)
     ORDER BY stream_id LIMIT $1) t
   WHERE starts_with(t.stream_id, p.prefix) LIMIT $1))`

// searchKeys returns the stream IDs and keys that text may refer to.
func searchKeys(text string, categories []string) []string {
	plain := strings.Trim(strings.Join(strings.Fields(text), " "), `"'#`)
	ids := []string{text, strings.TrimSpace(text), plain}
	if i := strings.IndexAny(plain, " -/:#"); i > 0 {
		word, rest := plain[:i], strings.TrimLeft(plain[i+1:], " #")
		if plain[i] != '-' || slices.ContainsFunc(categories, func(c string) bool { return strings.EqualFold(c, word) }) {
			ids = append(ids, rest, word+"-"+rest, strings.ToLower(word)+"-"+rest)
		}
	}
	var keys []string
	if tenant, key, ok := tenancy.Split(plain); ok {
		keys = append(keys, tenancy.Key(tenant, key))
	}
	for _, id := range ids {
		if parsed, err := uuid.Parse(id); err == nil {
			ids = append(ids, parsed.String())
		}
	}
	for _, id := range distinct(ids) {
		keys = append(keys, id)
		for _, c := range categories {
			keys = append(keys, c+"-"+id, c+"-"+c+"-"+id) // some IDs repeat their category
		}
	}
	return distinct(keys)
}

func distinct(texts []string) []string {
	slices.Sort(texts)
	return slices.DeleteFunc(slices.Compact(texts), func(text string) bool { return text == "" })
}

// asSagaKey returns the key of a tenant's saga instance that is named after a stream ID or partition key.
func asSagaKey(stored string) string {
	tenant := tenancy.OfKey(stored)
	return tenancy.Prefix(tenant, tenancy.TrimKey(tenant, stored))
}

// Related finds the sagas and dead letters whose key is among keys, or is the ID or partition key of one of streams.
func (r Reader) Related(ctx context.Context, streams []Stream, keys ...string) (m Matches, err error) {
	for _, s := range streams {
		_, id, _ := strings.Cut(s.ID, "-")
		keys = append(keys, s.ID, id, s.PartitionKey, asSagaKey(s.ID), asSagaKey(s.PartitionKey))
	}
	m.Streams, keys = streams, distinct(keys)
	m.Sagas, err = collect[Saga]("sagas", r.query(ctx, sagasByKeySQL, keys, maxMatches))
	if err != nil {
		return m, err
	}
	m.DeadLetters, err = collect[DeadLetter]("dead letters", r.query(ctx, deadLettersByKeySQL, keys, maxMatches))
	m.Partial = max(len(m.Streams), len(m.Sagas), len(m.DeadLetters)) == maxMatches
	return m, err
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

	deadLettersByKeySQL = `
WITH RECURSIVE c AS (
  (SELECT consumer, version, topic FROM ` + openDeadLetters + ` ORDER BY 1, 2, 3 LIMIT 1)
  UNION ALL
  SELECT n.* FROM c, LATERAL (SELECT consumer, version, topic FROM ` + openDeadLetters + `
                                 AND (consumer, version, topic) > (c.consumer, c.version, c.topic) ORDER BY 1, 2, 3 LIMIT 1) n)
SELECT l.letter::text, l.consumer, l.sequence, l.state, l.type, coalesce(l.errors[1], ''), l.last_failed_at
  FROM c, LATERAL (SELECT * FROM ` + openDeadLetters + ` AND consumer = c.consumer AND version = c.version AND topic = c.topic
                      AND sequence = ANY ($1::text[]) ORDER BY sequence, position LIMIT $2) l
 ORDER BY l.position, l.letter LIMIT $2`
)
