package browse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// ErrNotFound means that a stream has no events.
var ErrNotFound = errors.New("not found")

const maxCategories = 500

// Stream describes a stream and its last event.
type Stream struct {
	ID           string    `json:"stream"`
	Version      int64     `json:"version"`
	Closed       bool      `json:"closed"`
	PeriodStart  int64     `json:"period_start,omitempty"` // the first version of the current period, or 0
	PartitionKey string    `json:"partition_key,omitempty"`
	LastType     string    `json:"last_type"`
	LastAt       time.Time `json:"last_recorded_at"`

	Deletion *Deletion `json:"deletion,omitempty" db:"-"` // nil unless the stream is deleted
}

// Lifecycle describes whether the stream is deleted or closed, and where its period starts. It is empty for an ordinary stream.
func (s Stream) Lifecycle() string {
	if s.Deletion != nil {
		return s.Deletion.String()
	}
	var states []string
	if s.Closed {
		states = append(states, "closed")
	}
	if s.PeriodStart > 0 {
		states = append(states, fmt.Sprint("period starts at version ", s.PeriodStart))
	}
	return strings.Join(states, ", ")
}

// StreamFilter selects streams. With a Category, Prefix applies to the ID within it, or else to the whole ID. With a
// Tenant, Prefix can leave the tenant out.
type StreamFilter struct{ Category, Prefix, Tenant string }

var likeEscapes = strings.NewReplacer(`\`, `\\`, `%`, `\%`, `_`, `\_`)

// Streams returns the streams that follow after in byte order. next is empty on the last page. limit must be positive.
func (r Reader) Streams(ctx context.Context, f StreamFilter, after string, limit int) (streams []Stream, next string, err error) {
	if err := cmp.Or(checkCategory(f.Category), checkTenant(f.Tenant), checkText("prefix", f.Prefix), checkText("after", after)); err != nil {
		return nil, "", err
	}
	prefix := f.Prefix
	if f.Category != "" {
		prefix = f.Category + "-" + f.Prefix
	}
	if strings.Contains(prefix, "-") && tenancy.OfKey(prefix) != f.Tenant {
		prefix = tenancy.Key(f.Tenant, prefix)
	}
	where, args := `s.stream_id LIKE $2 AND s.stream_id > $3`, []any{limit + 1, likeEscapes.Replace(prefix) + "%", after}
	if f.Tenant != "" {
		where, args = `s.stream_id = ANY (ARRAY(SELECT t.stream_id FROM {schema}.tenant_ranges($4) g, LATERAL (
  SELECT s.stream_id FROM {schema}.streams s WHERE s.stream_id >= g.lo AND s.stream_id < g.hi AND s.version > 0 AND `+where+`
   ORDER BY s.stream_id LIMIT $1) t))`, append(args, f.Tenant)
	}
	streams, err = r.streams(ctx, where, args...)
	if err == nil && len(streams) == 0 && f.Category != "" && strings.HasPrefix(f.Prefix, f.Category+"-") {
		return r.Streams(ctx, StreamFilter{Prefix: f.Prefix, Tenant: f.Tenant}, after, limit)
	}
	if len(streams) > limit {
		return streams[:limit], streams[limit-1].ID, nil
	}
	return streams, "", err
}

func checkTenant(tenant string) error {
	if tenant == "" {
		return nil
	}
	return tenancy.CheckName(tenant)
}

func checkCategory(category string) error {
	if strings.Contains(category, "-") {
		return invalid("category", category, "contains a dash", `give the part before the first dash, such as "order" for order-812`)
	}
	return checkText("category", category)
}

// Stream returns one stream, or [ErrNotFound].
func (r Reader) Stream(ctx context.Context, id string) (Stream, error) {
	if _, err := eventstore.ParseStreamID(id); err != nil {
		return Stream{}, err
	}
	streams, err := r.streams(ctx, `s.stream_id = $2`, 1, id)
	if len(streams) == 0 {
		return Stream{}, cmp.Or(err, fmt.Errorf("stream %q: %w", id, ErrNotFound))
	}
	return streams[0], nil
}

// streams takes the row limit as its first argument.
func (r Reader) streams(ctx context.Context, where string, args ...any) ([]Stream, error) {
	streams, err := collect[Stream]("streams", r.query(ctx, `
SELECT s.stream_id, s.version, s.closed, s.truncated_before, s.partition_key, coalesce(e.type, ''), coalesce(e.recorded_at, '0001-01-01Z')
  FROM (SELECT * FROM {schema}.streams s WHERE s.version > 0 AND `+where+` ORDER BY s.stream_id LIMIT $1) s
  LEFT JOIN LATERAL (SELECT * FROM `+eventlog.OfStreamSQL("e.version, e.type, e.recorded_at", "s.stream_id")+` e WHERE e.version = s.version LIMIT 1) e ON true
 ORDER BY s.stream_id`, args...))
	for i := range streams {
		streams[i].LastAt = streams[i].LastAt.UTC()
	}
	return streams, cmp.Or(err, r.addDeletions(ctx, streams))
}

// Categories returns the first 500 categories, with one index lookup each.
func (r Reader) Categories(ctx context.Context) ([]string, error) {
	names, err := r.log().Categories(ctx, maxCategories)
	return names, wrap("categories", err)
}

// Events returns up to limit events of s after a version, or fewer if they reach 4 MiB. next is the value of after for
// the following page, or 0 at the end.
func (r Reader) Events(ctx context.Context, s Stream, after int64, limit int) (events []Event, next int64, err error) {
	if s.EventsRemoved() {
		return []Event{}, 0, nil
	}
	page, err := r.log().OfStream(ctx, s.ID, after, after+min(int64(limit), s.Version-after))
	if err != nil {
		return nil, 0, wrap("events", err)
	}
	events = make([]Event, len(page))
	for i, e := range page {
		events[i] = r.event(e)
		next = int64(e.Version)
	}
	if next == s.Version {
		next = 0
	}
	return events, next, r.addTags(ctx, events)
}
