package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/projection/admin"
)

// projectionBuild is a version of a projection, or its rebuild.
type projectionBuild struct {
	overview.Consumer
	Status  admin.Status
	Buttons []button
}

// Building reports whether the build is on its way to becoming active or complete. One that has failed is
// not, although its checkpoint may have reached the end of the log.
func (b projectionBuild) Building() bool {
	failed := b.State == overview.Blocked || b.State == overview.Stopped
	return b.State == overview.Rebuilding || slices.Contains(b.Status.Allowed, "cancel") && !failed
}

func (b projectionBuild) Percent() int { return int(100 * b.Progress) }

// readBuilds adds the overview's states and lags to versions.
func readBuilds(ctx context.Context, r *request, versions []admin.Status) (builds []projectionBuild, err error) {
	reading, err := r.console.monitor.Read(ctx, r.pool, r.schema)
	if _, cause := reading.Headline(); !reading.Has(overview.PartConsumers) {
		return nil, unavailable("The projections cannot be read", cause, nil)
	}
	r.hideOverviewErrors(&reading)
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
	Outdated     bool   // the rows may have been replaced since the verification
	NoRebuild    string // why the active version cannot be rebuilt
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

// noRebuild has the reason for each kind of projection that can lack a rebuild.
var noRebuild = map[string]string{
	"handlers": "This projection cannot be rebuilt: it has no `Tables` of its own, so a replay would apply its events twice. " +
		"Declare its `Tables`, and raise its `Version`.",
	"inline handlers": "This projection cannot be rebuilt: inline handlers cannot replay the log. Raise its `Version`, and deploy it without `Inline`.",
}

func projectionPage(ctx context.Context, r *request) (page, error) {
	versions, history, err := readProjection(ctx, r)
	if err != nil {
		return page{}, err
	}
	v := projectionView{Active: activeVersion(versions)}
	pending := slices.ContainsFunc(versions, func(s admin.Status) bool { return slices.Contains(s.Allowed, "cancel") })
	for _, s := range versions {
		if s.Role == "active" && !pending && !slices.Contains(s.Allowed, "rebuild") {
			v.NoRebuild = noRebuild[s.Kind]
		}
	}
	if len(history) > 0 && !pending && startsBuild(history[0]) && (history[0].State == "" || history[0].State == "done") && !superseded(history[0], versions) {
		v.Ended = &history[0]
	}
	for _, a := range history {
		r.hideErrors(&a.Error)
		if v.History = append(v.History, projectionActivity(a)); a.State != "" && a.Action == "verify" {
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

type projectionFunc func(p *admin.Projections, ctx context.Context, name string, version int) error

// projectionVerbs has an entry for each value of [admin.Status.Allowed].
var projectionVerbs = map[string]struct {
	label, title, text string
	result             string // empty if the action only requests work from a worker
	run                projectionFunc
}{
	"pause": {label: "Pause", title: "Pause", result: "Paused.", run: (*admin.Projections).Pause,
		text: "All workers stop processing this version and its rebuild. Its rows stay readable but go stale, and reads that wait for a recent write fail."},
	"resume": {label: "Resume", title: "Resume", run: (*admin.Projections).Resume,
		text: "Workers continue from the checkpoint. No event is skipped."},
	"rebuild": {label: "Rebuild", title: "Rebuild", run: byName((*admin.Projections).Rebuild),
		text: "A worker replays all events into a second copy of the tables. Readers use the current rows until the copy has caught up and replaces them."},
	"verify": {label: "Verify", title: "Verify", run: byName((*admin.Projections).StartVerify),
		text: "A worker recomputes the rows from all events and lists those that differ. Nothing is changed."},
	"switch": {label: "Switch to this version", title: "Switch to", run: (*admin.Projections).Switch,
		text: "All readers move to this version once it has caught up. The version that is active now is retired."},
	"rollback": {label: "Roll back to this version", title: "Roll back to", run: byName((*admin.Projections).Rollback),
		text: "All readers return to this version once it has caught up, so a process must still run its code. Newer versions stay inactive until you switch to them."},
	"cancel": {label: "Cancel build", title: "Cancel the build of", result: "Build cancelled.", run: byName((*admin.Projections).Cancel),
		text: "Readers keep the rows that they use now. A rebuild loses its progress. Another version keeps it for a later switch."},
}

var (
	rebuildTenant = input{Name: "only-tenant", Label: "Only this tenant", Hint: "Optional. Replaces the tenant's rows in place."}
	rebuildStream = input{Name: "only-stream", Label: "Only this stream", Hint: "Optional, such as order-812. Replaces the stream's row in place."}
)

// widerScope must precede the request, because only the worker that executes it has the view's key functions.
const widerScope = "The whole view may be rebuilt although you name a stream or a tenant. A rebuild keeps to one stream only if every fold is given " +
	"`projection.ByStream` or `projection.ByStreamName` itself, and not through a function of your own or a generic helper. " +
	"Otherwise it covers the stream's tenant, or everything if the view is global, reads a topic or has no tenants."

func byName(f func(*admin.Projections, context.Context, string) error) projectionFunc {
	return func(p *admin.Projections, ctx context.Context, name string, _ int) error { return f(p, ctx, name) }
}

// rebuildAgain names the rebuild of a build that has failed, as its advice does.
const rebuildAgain = "Rebuild again"

func projectionButtons(s admin.Status) (all []button) {
	for _, verb := range s.Allowed {
		b := button{Label: projectionVerbs[verb].label, URL: link("projection-"+verb, "name", s.Name, "version", s.Version)}
		if verb == "resume" || verb == "switch" && s.State == "ready" {
			b.Style = "primary"
		} else if verb == "rebuild" && s.Role != "active" {
			b.Label = rebuildAgain
		}
		all = append(all, b)
	}
	return all
}

func projectionAction(verb string) actionFunc {
	return func(ctx context.Context, r *request) (action, error) {
		version, err := r.intParam("version")
		if err != nil {
			return action{}, err
		}
		versions, history, err := readProjection(ctx, r)
		if err != nil {
			return action{}, err
		}
		v := projectionVerbs[verb]
		i := slices.IndexFunc(versions, func(s admin.Status) bool {
			return (version == 0 || s.Version == version) && slices.Contains(s.Allowed, verb)
		})
		if i < 0 {
			return action{}, conflict("%q does not apply to %s now. Its page shows its current state and the actions that apply.", v.label, r.param("name"))
		}
		s, active := versions[i], activeVersion(versions)
		target := fmt.Sprintf("%s v%d", s.Name, s.Version)
		a := action{
			Title: v.title + " " + target + "?", Text: v.text, Button: v.label, Danger: verb == "rollback" || verb == "cancel",
			Back: link("projection", "name", s.Name), State: fmt.Sprint(s.Version, active),
			Facts: []fact{{"Affects", "1 version: " + target}, {"State", s.State}, {"Readers use", fmt.Sprint("v", active)}},
		}
		if len(history) > 0 {
			a.State += history[0].At.String()
		}
		switch {
		case verb == "rebuild" && s.Role != "active":
			a.Button, a.Text = rebuildAgain, "A worker tries the failed events again, and then continues the build. Deploy the fix first."
		case verb == "rebuild" && strings.HasSuffix(s.Kind, "view"): // other kinds are always rebuilt as a whole
			a.Inputs, a.Warning = []input{rebuildTenant, rebuildStream}, widerScope
			a.Facts = append(a.Facts, fact{"Reads", "the whole log, up to position " + number(s.Head) + ", unless you name a tenant or stream"})
		case verb == "rebuild", verb == "verify":
			a.Facts = append(a.Facts, fact{"Reads", "the whole log, up to position " + number(s.Head)})
		}
		if !s.Deployed && v.result == "" {
			a.Text += " " + waitsForWorker
		}
		a.Run = func(ctx context.Context, reason string) (string, error) {
			ops := admin.New(r.pool, r.schema).As(r.user.Name, reason)
			if scope := (admin.Scope{Tenant: r.input(rebuildTenant), Stream: r.input(rebuildStream)}); len(a.Inputs) > 0 && scope != (admin.Scope{}) {
				return "Rebuild requested. The history shows the scope that is used.", ops.StartRebuildScope(ctx, s.Name, scope)
			}
			err := v.run(ops, ctx, s.Name, s.Version)
			return cmp.Or(v.result, v.title+" "+target+" requested."), err
		}
		return a, nil
	}
}
