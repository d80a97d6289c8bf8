package browse

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Deletion is the audit record of a deleted stream.
type Deletion struct {
	Actor       string    `json:"actor"`
	Reason      string    `json:"reason"`
	RequestedAt time.Time `json:"requested_at"`
	Complete    bool      `json:"complete"`
}

// String returns the state of the deletion with its actor, time and reason.
func (d Deletion) String() string {
	state := "deleted"
	if !d.Complete {
		state = "being deleted"
	}
	return fmt.Sprintf("%s by %s at %s: %s", state, d.Actor, d.RequestedAt.UTC().Format(time.RFC3339), d.Reason)
}

// EventsRemoved reports whether a deletion has removed the stream's events.
func (s Stream) EventsRemoved() bool { return s.Deletion != nil && s.LastType == "" }

// addDeletions sets Stream.Deletion. A role that may not read the erasures sees a deleted stream as closed.
func (r Reader) addDeletions(ctx context.Context, streams []Stream) error {
	closed, subjects := map[string]*Stream{}, []string{}
	for i, s := range streams {
		if subject := control.DeletionPrefix + s.ID; s.Closed {
			closed[subject], subjects = &streams[i], append(subjects, subject)
		}
	}
	if len(subjects) == 0 {
		return nil
	}
	var subject string
	var d Deletion
	_, err := pgx.ForEachRow(r.query(ctx, `
SELECT subject, actor, reason, requested_at, completed_at IS NOT NULL FROM {schema}.erasures WHERE subject = ANY ($1)`, subjects),
		[]any{&subject, &d.Actor, &d.Reason, &d.RequestedAt, &d.Complete}, func() error {
			d.RequestedAt = d.RequestedAt.UTC()
			closed[subject].Deletion = new(d)
			return nil
		})
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil
	}
	return wrap("deletions", err)
}
