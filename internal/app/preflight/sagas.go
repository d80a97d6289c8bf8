package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/sagadrops"
	"github.com/daybook-go/daybook/saga"
)

// sagaFindings reports the sagas that this App will not advance. They are not errors, because a rolled-back release
// must be able to start.
func sagaFindings(ctx context.Context, in input) (found []Finding, _ error) {
	if !in.RunsSagas && len(in.Program.Sagas) == 0 {
		return nil, nil
	}
	checker, err := in.nameChecker(ctx)
	for _, s := range checker.Sagas {
		switch registered := slices.ContainsFunc(in.Program.Sagas, func(d saga.Definition) bool { return d.Name() == s.Name }); {
		case registered && s.Retired:
			found = append(found, Finding{
				Code: "saga-retired", Subject: s.Name, AfterRollback: true,
				Cause: fmt.Sprintf("the registered saga %q is retired and processes nothing", s.Name), Remedy: "remove it from App.Sagas",
			})
		case !registered && s.Unfinished:
			found = append(found, unregisteredFinding(s.Name))
		}
	}
	return found, err
}

func unregisteredFinding(name string) Finding {
	return Finding{
		Code: "saga-unregistered", Subject: name, AfterRollback: true,
		Cause:  fmt.Sprintf("a saga with unfinished work is not registered: %q cannot advance", name),
		Remedy: "pass it to App.Sagas until its instances have finished",
	}
}

// versionFindings reports the sagas that have unfinished instances of a version that this App lacks, or whose newest
// version it lacks.
//
// A version below the App's newest was removed too early. The processes that still have it are about to be replaced, so
// no rollback explains that. A higher version belongs to a newer release, whose processes may be running.
func versionFindings(ctx context.Context, in input) (found []Finding, _ error) {
	registered := map[string][]int{}
	for _, d := range in.Program.Sagas {
		if parts, _ := flow.PartsOf(d); parts.Machine != nil { // a reactor has no instances
			registered[d.Name()] = append(registered[d.Name()], d.Version())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(registered)) {
		missing, err := shapecheck.OtherSagaVersions(ctx, in.Pool, in.Schema, name, registered[name])
		if err != nil {
			return found, err
		}
		newest, err := shapecheck.NewestSagaVersion(ctx, in.Pool, in.Schema, name)
		if err != nil {
			return found, err
		}
		own := slices.Max(registered[name])
		if newest > own && (len(missing) == 0 || missing[0] > own) {
			found = append(found, outdatedFinding(name, own, newest, missing))
			continue
		}
		if len(missing) == 0 {
			continue
		}
		f := missingVersionFinding(name, missing[0])
		if missing[0] > own {
			f.AfterRollback = true
			f.Guess = true
			f.Cause = fmt.Sprintf("saga %q has unfinished instances of version %d, which only a newer release can advance", name, missing[0])
			f.Remedy = fmt.Sprintf("finish the deployment; after a rollback, deploy version %d again", missing[0])
		}
		found = append(found, f)
	}
	return found, nil
}

func missingVersionFinding(name string, version int) Finding {
	return Finding{
		Code: "saga-version-missing", Subject: name,
		Cause:  fmt.Sprintf("saga %q has unfinished instances of version %d, which is not registered, so they cannot advance", name, version),
		Remedy: fmt.Sprintf("pass the definition of version %d to App.Sagas too, until its instances have finished", version),
	}
}

// outdatedFinding reports a saga whose events this App leaves to a newer version. missing lists the newer versions that
// have unfinished instances.
func outdatedFinding(name string, own, newest int, missing []int) Finding {
	f := Finding{
		Code: "saga-version-missing", Subject: name, AfterRollback: true, Guess: true,
		Cause: fmt.Sprintf("this release processes no events of saga %q, because version %d is installed, and it has none above %d", name, newest, own),
		Remedy: fmt.Sprintf("finish the deployment; after a rollback, deploy version %d again, or run `%s`", newest,
			safetext.Command("daybook saga withdraw %s --newest %s --reason WHY", name, strconv.Itoa(own))),
	}
	if len(missing) > 0 {
		f.Cause += fmt.Sprintf("; only a newer release can advance the unfinished instances of version %d, also after a withdrawal", missing[0])
	}
	return f
}

// stepFindings reports sagas whose steps, calls or awaited events were changed while instances were unfinished.
func stepFindings(ctx context.Context, in input) ([]Finding, error) {
	return shapecheck.ChangedSagas(ctx, in.Pool, in.Schema, in.Program.SagaParts())
}

// dropFindings reports the events that the registered sagas have dropped.
func dropFindings(ctx context.Context, in input) ([]Finding, error) {
	drops, err := sagadrops.Findings(ctx, in.Pool, in.Schema)
	drops = slices.DeleteFunc(drops, func(f Finding) bool { return !in.Program.HasSaga(f.Subject) })
	finding.Accept(drops, in.SagaAccept)
	return drops, err
}
