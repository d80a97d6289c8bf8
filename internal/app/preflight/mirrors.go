package preflight

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/versions"
)

// checkMirrors refuses a release after which a target would keep rows that no change or erasure reaches. It covers the
// installed mirrors that the release lacks too.
func checkMirrors(ctx context.Context, in input, _ *outcome) error {
	installed, err := mirror.Views(ctx, in.Pool, in.Schema)
	if err != nil {
		return err
	}
	var errs []error
	views := map[string]string{}
	for _, m := range in.Program.Mirrors {
		views[m.Name()] = m.View().ConsumerRef().Name
		if err := mirror.CheckView(installed[m.Name()], views[m.Name()]); err != nil {
			errs = append(errs, fmt.Errorf("mirror %q: %w", m.Name(), err))
		}
	}
	maps.Copy(views, installed)
	for _, name := range slices.Sorted(maps.Keys(views)) {
		builds, err := versions.List(ctx, in.Pool, in.Schema, views[name])
		if err != nil {
			return err
		}
		active, exists := versions.ActiveOf(builds)
		for _, p := range in.Program.Projections() {
			if exists && p.ConsumerRef().Name == active.Name {
				subject, _ := projector.Inspect(p) // the wiring is valid
				errs = append(errs, versions.CheckMirror(name, active, subject.Declared(in.Tenants)))
			}
		}
	}
	return ListMistakes(errs...)
}

// missingMirrors reports the mirrors that Migrate has not installed.
func missingMirrors(ctx context.Context, in input) error {
	if len(in.Program.Mirrors) == 0 {
		return nil
	}
	views, err := mirror.Views(ctx, in.Pool, in.Schema)
	if err != nil {
		return err
	}
	for _, m := range in.Program.Mirrors {
		if views[m.Name()] != m.View().ConsumerRef().Name {
			err = errors.Join(err, fmt.Errorf("mirror %q is not installed for its view: call App.Migrate first", m.Name()))
		}
	}
	return err
}
