package browse

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Tag is a tag of an event, or a value of a unique key that the event claims or releases.
type Tag struct {
	Kind     string `json:"kind"`
	Name     string `json:"name"`
	Value    string `json:"value,omitempty"` // empty if it is personal, and with HidePayloads
	Personal bool   `json:"personal,omitempty"`
}

// Label returns the name, and the value if it may be shown.
func (t Tag) Label() string {
	if t.Personal {
		return t.Name + " (personal)"
	} else if t.Value == "" {
		return t.Name
	}
	return t.Name + " " + strconv.Quote(t.Value)
}

// addTags reads the tags of events. It finds none on an older schema, or for a role that may not read them.
func (r Reader) addTags(ctx context.Context, events []Event) error {
	positions := make([]int64, len(events))
	for i, e := range events {
		positions[i] = e.Position.Ordinal()
	}
	var nth int
	var t Tag
	_, err := pgx.ForEachRow(r.query(ctx, `
SELECT array_position($1::bigint[], position), kind, name, CASE WHEN $2::bool THEN '' ELSE value END, subject <> ''
  FROM {schema}.event_tags WHERE position = ANY ($1::bigint[]) ORDER BY name, kind, value`, positions, r.HidePayloads),
		[]any{&nth, &t.Kind, &t.Name, &t.Value, &t.Personal}, func() error {
			events[nth-1].Tags = append(events[nth-1].Tags, t)
			return nil
		})
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil
	}
	return wrap("tags", err)
}
