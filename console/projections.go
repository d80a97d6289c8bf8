package console

import (
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/projection/admin"
)

// projectionBuild is a version of a projection, or its rebuild.
type projectionBuild struct {
	overview.Consumer
	Status  admin.Status
	Buttons []button
}

// Building reports whether the build is on its way to becoming active or complete.
func (b projectionBuild) Building() bool {
	return b.State == overview.Rebuilding || slices.Contains(b.Status.Allowed, "cancel")
}

func (b projectionBuild) Percent() int { return int(100 * b.Progress) }

// readBuilds adds the overview's states and lags to versions.
func readBuilds(ctx context.Context, r *request, versions []admin.Status) (builds []projectionBuild, err error) {
	reading, err := overview.Read(ctx, r.pool, r.schema)
	r.hideOverviewErrors(ctx, &reading)
	for _, c := range reading.Consumers {
		for _, s := range versions {
			if s.Name == c.Name && s.Version == c.Version && c.Shadow == (s.Role == "shadow") {
				// A new rebuild has no heartbeat yet, but the workers of its version will run it.
				s.Deployed = slices.ContainsFunc(versions, func(o admin.Status) bool { return o.Name == s.Name && o.Version == s.Version && o.Deployed })
				builds = append(builds, projectionBuild{c, s, projectionButtons(s)})
			}
		}
	}
	return builds, err
}

func projectionsPage(ctx context.Context, r *request) (page, error) {
	versions, err := admin.New(r.pool, r.schema).List(ctx)
	if err != nil {
		return page{}, err
	}
	builds, err := readBuilds(ctx, r, versions)
	return page{Template: "projections", Title: "Projections", Data: builds,
		Subtitle: "A projection turns events into tables for queries. Its lag is the events that it has yet to process."}, err
}

type projectionView struct {
	Builds       []projectionBuild
	Active       int
	Ended        *admin.Action // the latest action, if it started a build that is no longer pending
	Verification *admin.Action
	Outdated     bool // the rows may have been replaced since the verification
	History      []activity
}

// readProjection reads the history first, so that the versions reflect every action in it.
func readProjection(ctx context.Context, r *request) (versions []admin.Status, history []admin.Action, err error) {
	ops, name := admin.New(r.pool, r.schema), r.param("name")
	if history, err = ops.History(ctx, name); err == nil {
		versions, err = ops.Show(ctx, name)
	}
	if errors.Is(err, admin.ErrRefused) {
		err = notFound("No projection named %q is installed.", name)
	}
	return versions, history, err
}

func startsBuild(a admin.Action) bool {
	return a.Action == "rebuild" || a.Action == "switch" || a.Action == "rollback"
}

// superseded reports whether a deployment has activated another version since a switch or rollback.
func superseded(a admin.Action, versions []admin.Status) bool {
	active := activeVersion(versions)
	if a.Action == "rollback" {
		return !slices.ContainsFunc(versions, func(s admin.Status) bool { return s.Version > active })
	}
	return a.Version != 0 && a.Version != active
}

func activeVersion(versions []admin.Status) int {
	for _, s := range versions {
		if s.Role == "active" {
			return s.Version
		}
	}
	return 0
}

func projectionPage(ctx context.Context, r *request) (page, error) {
	versions, history, err := readProjection(ctx, r)
	if err != nil {
		return page{}, err
	}
	v := projectionView{Active: activeVersion(versions)}
	pending := slices.ContainsFunc(versions, func(s admin.Status) bool { return slices.Contains(s.Allowed, "cancel") })
	if len(history) > 0 && !pending && startsBuild(history[0]) && !superseded(history[0], versions) {
		v.Ended = &history[0]
	}
	for _, a := range history {
		r.hideErrors(ctx, &a.Error)
		if v.History = append(v.History, projectionActivity(a)); a.State != "" {
			v.Verification, v.Outdated = &a, v.Outdated || a.Version != v.Active
		} else if v.Verification == nil && (startsBuild(a) || a.Action == "repair") {
			v.Outdated = true
		}
		if a.Report != nil && !r.user.Payloads { // a view's keys come from payloads
			a.Report.Differences = nil
		}
	}
	v.Builds, err = readBuilds(ctx, r, versions)
	return page{Template: "projection", Title: r.param("name"), Data: v}, err
}
