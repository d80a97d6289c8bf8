package operations

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// feature is one part of the shop. Each function is optional. All but register are called for each tenant, and the
// workers catch up after each feature.
type feature struct {
	name     string
	register func(*shop)
	// fill leaves the state that an operation meets.
	fill func(*tenant)
	// read notes facts and changes nothing. It is called at each stage.
	read func(*tenant)
	// finish ends the work that fill has left waiting.
	finish func(*tenant)
	// proceed starts new work, and notes its results.
	proceed func(*tenant)
}

// operation is something that an operator does to a store or to one tenant.
type operation struct {
	name  string
	needs storeKind
	// run performs the operation, and checks the stored rows. It returns the error of Daybook's call.
	run func(context.Context, *tenant) error
	// obstacles are parts of the errors with which the operation refuses a tenant that has unfinished work.
	obstacles []string
}

// The stages of the story. A fact is named stage/feature/name.
const (
	filled    = "filled"    // before any operation; only outside effects are noted
	operating = "operating" // the refusals of an operation, and what the operator must do; the twin has none
	waiting   = "waiting"   // the work of fill still waits
	finished  = "finished"  // that work has ended
	continued = "continued" // new work has been done
)

func (w *world) fill() {
	w.forEachFeature(filled, func(f feature) func(*tenant) { return f.fill })
	w.noteEffects(filled)
}

// apply runs an operation on the first tenant that still exists. While the operation refuses the tenant's unfinished
// work, apply notes each refusal and finishes the work of one more feature.
func (w *world) apply(op operation) {
	t := w.tenants[slices.IndexFunc(w.tenants, func(t *tenant) bool { return !t.deleted })]
	w.applied = append(w.applied, appliedOperation{op.name, t})
	for _, f := range features {
		if op.obstacles == nil || f.finish == nil || t.finished[f.name] {
			continue
		}
		obstacle := t.findObstacle(op)
		if obstacle == "" {
			w.catchUp()
			w.exportHistory()
			return
		}
		t.noteAs(operating+"/"+op.name+"/refusal before finishing "+f.name, obstacle)
		w.readWaiting()
		t.finish(f)
	}
	ctx, cancel := context.WithTimeout(t.ctx(), 2*livetest.Timeout)
	defer cancel()
	t.section = operating + "/" + op.name
	if err := op.run(ctx, t); err != nil {
		w.Fatalf("%s: %v", op.name, err)
	}
	w.catchUp()
	w.exportHistory() // the next operation meets files on every shard
}

// findObstacle returns the obstacle that an operation names, or "" if it succeeds. An operation waits a minute for some
// kinds of work, so findObstacle gives it more and more time, until it has come far enough to name that work.
func (t *tenant) findObstacle(op operation) string {
	for limit := 500 * time.Millisecond; ; limit *= 2 {
		ctx, cancel := context.WithTimeout(t.ctx(), limit)
		err := op.run(ctx, t)
		expired := ctx.Err() != nil
		cancel()
		if err == nil {
			return ""
		}
		for _, obstacle := range op.obstacles {
			if strings.Contains(err.Error(), obstacle) {
				t.awaitService()
				return obstacle
			}
		}
		if !expired || limit > livetest.Timeout {
			t.Fatalf("%s: %v", op.name, err)
		}
	}
}

// finishWork ends all work that still waits.
func (w *world) finishWork() {
	w.readWaiting()
	for _, t := range w.tenants {
		for _, f := range features {
			t.finish(f)
		}
	}
}

// continueWork tells the rest of the story.
func (w *world) continueWork() {
	w.finishWork()
	w.read(finished)
	w.forEachFeature(continued, func(f feature) func(*tenant) { return f.proceed })
	var errs []error
	for _, s := range w.shops {
		errs = append(errs, apptest.WaitIdle(w.T, s.App))
	}
	livetest.Check(w, errors.Join(errs...))
	w.read(continued)
}

func (t *tenant) finish(f feature) {
	if f.finish == nil || t.finished[f.name] {
		return
	}
	t.finished[f.name] = true
	t.section = finished + "/" + f.name
	f.finish(t)
	t.catchUp()
}

// readWaiting reads the stage waiting, unless a refusal has already led to that.
func (w *world) readWaiting() {
	if !w.waitingWasRead {
		w.waitingWasRead = true
		w.read(waiting)
	}
}

func (w *world) read(stage string) {
	for _, t := range w.tenants {
		for _, f := range features {
			if f.read != nil {
				t.section = stage + "/" + f.name
				f.read(t)
			}
		}
	}
	w.noteEffects(stage)
}

func (w *world) forEachFeature(stage string, step func(feature) func(*tenant)) {
	for _, f := range features {
		if step(f) == nil {
			continue
		}
		for _, t := range w.tenants {
			t.section = stage + "/" + f.name
			step(f)(t)
		}
		w.catchUp()
	}
}
