package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Report is the result of [Projections.Verify].
type Report struct {
	// Position is the view's highest checkpoint at the time of the comparison.
	Position int64 `json:"position"`
	// Rows is the number of stored rows.
	Rows int64 `json:"rows"`
	// Different is the number of keys that differ. Differences lists at most 1,000 of them, ordered by key text.
	Different   int64        `json:"different"`
	Differences []Difference `json:"differences"`
}

// Difference is a key whose row differs from the result of its events.
type Difference struct {
	// Key is the key as SQL text, or a JSON array if it has several columns.
	Key string `json:"key"`
	// Kind is "missing", "extra" or "changed".
	Kind string `json:"kind"`
	// Columns names the changed columns.
	Columns []string `json:"columns,omitempty"`
}

// Verify asks a worker to recompute the active version of a view from its events, and to compare the result with one
// snapshot of its rows. Events that are blocked or discarded are left out. Differences are not an error.
//
// Verify calls progress, unless that is nil, several times a second. It fails after 30 seconds without a worker.
// Cancelling ctx cancels the verification. It is recorded in the history if [Projections.As] has set a reason, or if it
// finds differences or ends the status's warning about earlier ones.
//
// The worker holds one connection and about 64 MiB of rows; it reads the log several times for a larger view. Events
// are folded in log order, so folds that depend on the order across partition keys can show differences.
func (p *Projections) Verify(ctx context.Context, name string, progress func(Status)) (Report, error) {
	found, err := p.check(ctx, "verify", name, nil, progress)
	if err != nil {
		return Report{}, err
	}
	return reportOf(found), nil
}

func reportOf(found *viewcheck.Report) Report {
	report := Report{found.Position, found.Rows, found.Different, make([]Difference, len(found.Differences))}
	for i, d := range found.Differences {
		report.Differences[i] = Difference(d)
	}
	return report
}

// StartVerify requests a verification like [Projections.Verify], and returns at once. [Projections.History] reports its
// progress and result. It is refused while another one waits for a worker.
func (p *Projections) StartVerify(ctx context.Context, name string) error {
	return p.withBuilds(ctx, "verify", name, func(builds []versions.Build) error {
		p.refresh(ctx, builds)
		return versions.Transact(ctx, p.pool, p.schema, name, func(tx pgx.Tx, builds []versions.Build) error {
			b, err := checkableBuild(builds, nil)
			if err != nil {
				return err
			}
			if b.HasVerification {
				return fmt.Errorf("%w: a verification is already waiting for a worker", ErrRefused)
			}
			request, err := viewcheck.Submit(ctx, tx, b.Ref, nil)
			if err != nil {
				return err
			}
			return p.recording("verify", name, b.Version).insert(ctx, tx, request.ID())
		})
	})
}

// checkableBuild returns the active build if it can be recomputed.
func checkableBuild(builds []versions.Build, key *string) (versions.Build, error) {
	b, _ := versions.ActiveOf(builds)
	switch {
	case !b.IsView():
		return b, fmt.Errorf("%w: only views can be recomputed: rebuild a handler projection instead", ErrRefused)
	case b.IsInline() && !b.Complete:
		return b, fmt.Errorf("%w: version %d is still being built: wait for it", ErrRefused, b.Version)
	case key != nil && !safetext.Valid(*key):
		return b, fmt.Errorf("%w: key %q: use UTF-8 without zero bytes", ErrRefused, *key)
	}
	return b, nil
}

// Repair asks a worker to recompute one key of a view, and to store or delete its row. The key is written as in
// [Difference]. The view keeps running. The worker reads the events of the key's stream or tenant if
// [Projections.RebuildScope] can use that scope, and otherwise the whole log. Repair waits like [Projections.Verify].
func (p *Projections) Repair(ctx context.Context, name, key string) error {
	_, err := p.check(ctx, "repair", name, &key, nil)
	return err
}

func (p *Projections) check(ctx context.Context, verb, name string, key *string, progress func(Status)) (report *viewcheck.Report, err error) {
	err = p.withBuilds(ctx, verb, name, func(builds []versions.Build) error {
		b, err := checkableBuild(builds, key)
		if err != nil {
			return err
		}
		p.refresh(ctx, builds)
		history, recorded := p.recording(verb, name, b.Version), key != nil || p.reason != ""
		var request viewcheck.Request
		err = pgsql.Transact(ctx, p.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) (err error) {
			if request, err = viewcheck.Submit(ctx, tx, b.Ref, key); err != nil || !recorded {
				return err
			}
			return history.insert(ctx, tx, request.ID())
		})
		var keep bool
		defer func() {
			if !keep {
				request.Withdraw(ctx, p.pool)
			}
		}()
		if err != nil {
			return err
		}
		began := time.Now()
		err = poll(ctx, b, func() (done, hasWorker bool, err error) {
			state, err := request.State(ctx, p.pool)
			if state.Error != "" {
				err = errors.New(state.Error)
			}
			if err == nil && progress != nil {
				s := statusOf(b, 0)
				s.State, s.Reason, s.Applied, s.Head = "verifying", "", state.Done, state.Total
				s.estimate(float64(state.Done) / max(time.Since(began), time.Millisecond).Seconds())
				progress(s)
			}
			report = state.Report
			return report != nil, state.Attended, err
		})
		if err != nil || key != nil {
			return err
		}
		if keep, err = p.concernsStatus(ctx, name, report); !keep || recorded {
			return err
		}
		err = pgsql.Transact(ctx, p.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error { return history.insert(ctx, tx, request.ID()) })
		keep = err == nil // nothing shows a report that the history lacks
		return err
	})
	return report, err
}

// concernsStatus reports whether a verification raises or ends the warning about wrong rows.
func (p *Projections) concernsStatus(ctx context.Context, name string, found *viewcheck.Report) (bool, error) {
	if found.Different > 0 {
		return true, nil
	}
	differing, err := viewcheck.ListDiffering(ctx, p.pool, p.schema)
	return slices.ContainsFunc(differing, func(d viewcheck.Differing) bool { return d.Consumer == name }), err
}
