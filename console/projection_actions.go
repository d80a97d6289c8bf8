package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/projection/admin"
)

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

func byName(f func(*admin.Projections, context.Context, string) error) projectionFunc {
	return func(p *admin.Projections, ctx context.Context, name string, _ int) error { return f(p, ctx, name) }
}

func projectionButtons(s admin.Status) (all []button) {
	for _, verb := range s.Allowed {
		b := button{Label: projectionVerbs[verb].label, URL: link("projection-"+verb, "name", s.Name, "version", s.Version)}
		if verb == "resume" || verb == "switch" && s.State == "ready" {
			b.Style = "primary"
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
		if verb == "rebuild" || verb == "verify" {
			a.Facts = append(a.Facts, fact{"Reads", "the whole log, up to position " + number(s.Head)})
		}
		if !s.Deployed && v.result == "" {
			a.Text += " " + waitsForWorker
		}
		a.Run = func(ctx context.Context, reason string) (string, error) {
			err := v.run(admin.New(r.pool, r.schema).As(r.user.Name, reason), ctx, s.Name, s.Version)
			return cmp.Or(v.result, v.title+" "+target+" requested."), err
		}
		return a, nil
	}
}
