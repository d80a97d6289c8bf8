package preflight

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/outbox"
)

// topicHistoryFindings reports the new projection versions that can read only a topic, while the log has events for it.
// The topic lacks those that are older than its route, and those that cleanup has removed.
func topicHistoryFindings(ctx context.Context, in input) (found []Finding, _ error) {
	for _, s := range in.Program.ProjectionTopics {
		route := in.Program.RouteOf(s.Config.Topic)
		if route == nil || s.Config.StartAt == outbox.AtHead || in.Program.MatchesLog(s) {
			continue
		}
		for _, ref := range s.Readers {
			builds, err := versions.List(ctx, in.Pool, in.Schema, ref.Name)
			if err != nil {
				return nil, err
			}
			if _, installed := versions.Find(builds, ref.Version); installed {
				continue
			}
			stored, err := eventlog.Reader{DB: in.Pool, Schema: in.Schema}.FindType(ctx, append(in.Program.TypesOf(*route), route.Types...), 0)
			if err != nil {
				return nil, err
			}
			if stored != "" {
				found = append(found, Finding{
					Code: "topic-lacks-history", Subject: ref.Name,
					Cause:  fmt.Sprintf("projection %s is new and reads only topic %q, which may lack the stored events of type %q", ref, route.Topic, stored),
					Remedy: "remove the projection from App.Subscribe, so that it reads the log, and move the route's filter or mapping into its folds",
				})
			}
		}
	}
	return found, nil
}
