package edits

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/projection"
)

// replaceable returns the program's names whose stored state an edit replaces: the tables of a projection, the tags and
// unique keys of an aggregate, and the newest version of a saga.
func (e *Edit) replaceable() []names.Name {
	var found []names.Name
	for _, n := range e.program.Names {
		if (n.Kind == names.Projection || n.Kind == names.Aggregate || n.Kind == names.Saga) && !slices.Contains(found, n) {
			found = append(found, n)
		}
	}
	return found
}

// readUsers finds the running processes of other programs that share names with this one.
func (e *Edit) readUsers(ctx context.Context) error {
	processes, err := report.Read(ctx, e.shapes.DB, e.shapes.Schema)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(processes, func(p report.Process) bool {
		return p.State != report.Alive || p.Build == e.program.Build || p.HasExited()
	})
	e.users = map[names.Name]string{}
	for _, n := range e.replaceable() {
		if i := slices.IndexFunc(others, func(p report.Process) bool { return e.uses(p, n) }); i >= 0 {
			e.users[n] = fmt.Sprintf("%d on host %q", others[i].PID, others[i].Host)
		} else if !slices.Contains(e.own.Made, n) {
			e.Changed = true
		}
	}
	return nil
}

// uses reports whether p registers n. A program that never calls Migrate has no record, so its workers count too.
func (e *Edit) uses(p report.Process, n names.Name) bool {
	isRecorded := func(r *record) bool { return r.Build == p.Build && slices.Contains(r.Names, n) }
	isWorker := func(w report.Worker) bool { return w.Kind == report.Consumer && w.Name == n.Name }
	return slices.ContainsFunc(e.records, isRecorded) || n.Kind == names.Projection && slices.ContainsFunc(p.Workers, isWorker)
}

// borrows reports whether the program must use n as it is stored. The program that has made n may always replace it.
// Otherwise two services that restart in turn would never follow an edit.
func (e *Edit) borrows(n names.Name) bool { return e.users[n] != "" && !slices.Contains(e.own.Made, n) }

// takeOver records the program as the maker of the names that it does not borrow.
func (e *Edit) takeOver() {
	made := slices.DeleteFunc(e.replaceable(), e.borrows)
	for _, r := range e.records {
		r.Made = slices.DeleteFunc(r.Made, func(n names.Name) bool { return slices.Contains(made, n) || !slices.Contains(r.Names, n) })
	}
	e.own.Made = append(e.own.Made, made...)
}

// checkBorrowed refuses a program whose definitions differ from those that it borrows.
func (f follower) checkBorrowed(ctx context.Context, pool *pgxpool.Pool, e *Edit) error {
	for _, n := range e.replaceable() {
		if !e.borrows(n) {
			continue
		}
		difference, err := f.difference(ctx, pool, n)
		if err != nil {
			return err
		}
		if difference != "" {
			return fmt.Errorf("process %s is running with another definition of %s %q (%s): build this program from the same code, or stop that process first",
				e.users[n], n.Kind, n.Name, difference)
		}
	}
	return nil
}

// difference says how the program's definition of n differs from the stored one, or returns "".
func (f follower) difference(ctx context.Context, pool *pgxpool.Pool, n names.Name) (string, error) {
	switch n.Kind {
	case names.Aggregate:
		tags := f.Program.Tags(pool, f.Schema)
		tags.Writers = slices.DeleteFunc(tags.Writers, func(w tagadmin.Writer) bool { return w.Category != n.Name })
		added, err := tags.CheckInstall(ctx)
		if len(added) == 0 {
			return "", err
		}
		return fmt.Sprintf("it lacks the tags or unique keys %q", added), nil
	case names.Saga:
		own := highestVersion(f.Program.SagaVersions()[n.Name])
		newest, err := shapecheck.NewestSagaVersion(ctx, pool, f.Schema, n.Name)
		if err != nil || max(newest, 1) == own {
			return "", err
		}
		return fmt.Sprintf("it has version %d, and this program has version %d", max(newest, 1), own), nil
	}
	definitions := slices.DeleteFunc(slices.Clone(f.Program.Projections()), func(p projection.Definition) bool { return p.ConsumerRef().Name != n.Name })
	err := projector.Check(ctx, pool, definitions...)
	if changed, ok := errors.AsType[*projection.ShapeError](err); ok {
		return fmt.Sprintf("it has %s, and this program has %s", changed.Have, changed.Want), nil
	}
	if missing, ok := errors.AsType[*projection.NotInstalledError](err); ok {
		return fmt.Sprintf("it lacks version %d", missing.Version), nil
	}
	return "", err
}

// suspectOutdated puts the likelier remedy before the offer of a reset, if another program runs on the same data.
func (e *Edit) suspectOutdated(err error) error {
	i := slices.IndexFunc(e.program.Names, e.borrows)
	if i < 0 || !preflight.OffersReset(err) {
		return err
	}
	return fmt.Errorf("daybook: process %s is running on the same data, so this program may be outdated: build it from the same code\n%w", e.users[e.program.Names[i]], err)
}

// logShared says what an edit has done with the names that other programs are running on.
func (e *Edit) logShared() {
	kept := map[string][]string{} // by process
	replaced := map[string][]string{}
	for _, n := range e.replaceable() {
		if process := e.users[n]; e.borrows(n) {
			kept[process] = append(kept[process], n.Name)
		} else if process != "" {
			replaced[process] = append(replaced[process], n.Name)
		}
	}
	for process, shared := range kept {
		e.shapes.Logger.Info("daybook: development: did not rebuild what another program is running on; after an edit, stop both and start again",
			"names", shared, "process", process)
	}
	for process, shared := range replaced {
		e.shapes.Logger.Warn("daybook: development: rebuilt what another program is running on; restart that program with the same code",
			"names", shared, "process", process)
	}
}
