package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/outbox"
)

const lacksHistory = "topic-lacks-history"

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
					Code: lacksHistory, Subject: ref.Name,
					Cause:  fmt.Sprintf("projection %s is new and reads only topic %q, which may lack the stored events of type %q", ref, route.Topic, stored),
					Remedy: "remove the projection from App.Subscribe, so that it reads the log, and move the route's filter or mapping into its folds",
				})
			}
		}
	}
	return found, nil
}

// topicGapFindings reports the consumers whose topics would lack events of the past, or of processes that still run.
func topicGapFindings(ctx context.Context, in input) ([]Finding, error) {
	past, pastErr := topicHistoryFindings(ctx, in)
	present, err := newRouteFindings(ctx, in)
	return append(past, present...), errors.Join(pastErr, err)
}

// newRouteFindings reports the subscriptions that rely on a new or wider route, while a process without it runs. The
// appends of that process get no outbox rows. A subscription that matches the log reads them from there.
func newRouteFindings(ctx context.Context, in input) (found []Finding, _ error) {
	subscriptions := slices.DeleteFunc(slices.Clone(in.Program.ProjectionTopics), in.Program.MatchesLog)
	if len(subscriptions) == 0 {
		return nil, nil
	}
	// A process records its routes before it reports itself, so in this order a replica is not taken for an old process.
	processes, err := report.Read(ctx, in.Pool, in.Schema)
	if err != nil || len(processes) == 0 || processes[0].State != report.Alive {
		return nil, err
	}
	checker, err := in.nameChecker(ctx)
	if err != nil {
		return nil, err
	}
	recorded, err := checker.RecordedRoutes(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range subscriptions {
		topic := s.Config.Topic
		suffices := func(r eventstore.Route) bool { return r.Topic == topic && in.Program.Feeds(r, s) }
		if in.Program.RouteOf(topic) != nil && !slices.ContainsFunc(recorded, suffices) {
			found = append(found, Finding{
				Code: lacksHistory, Subject: topic,
				Cause: fmt.Sprintf("the route of topic %q is new or wider, so its subscription would miss events that process %s/%d still appends",
					topic, processes[0].Host, processes[0].PID),
				Remedy: "deploy the route to every process first, and what reads those events in the next release; or stop the old processes",
			})
		}
	}
	return outsideDevelopment(ctx, in.Pool, found, func(Finding) bool { return true })
}
