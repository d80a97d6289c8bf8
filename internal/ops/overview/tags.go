package overview

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/ops/tagadmin"
)

func (r *reader) readTags(ctx context.Context) (err error) {
	r.Tags, err = tagadmin.Admin{DB: r.pool, Schema: r.Schema}.List(ctx)
	return r.tolerate(err, "tagged_types", "event_tags")
}

func (r *Reading) checkTags() {
	for _, t := range r.Tags {
		if t.State != tagadmin.Ready {
			r.report(Problem{}, escalate(t.State == tagadmin.Stopped, Warning, Critical), TagsNotReady,
				fmt.Sprintf("The %s %q is not ready: %s, with %d%% of the log tagged.", t.Kind, t.Name, t.State, t.Percent), t.Next)
		}
		if len(t.Duplicates) > 0 {
			r.report(Problem{}, Warning, DuplicateValues, fmt.Sprintf("Several streams hold the same value of the unique key %q.", t.Name),
				"List them with `daybook tags`. Append an event that releases the value in all streams but one.")
		}
	}
}
