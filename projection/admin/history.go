package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// As returns a copy of p that records an actor and a reason, of at most 200 and 4,000 bytes, with each change. The
// record is permanent, so leave personal data out. Without As, the actor is the database user.
func (p *Projections) As(actor, reason string) *Projections {
	return &Projections{pool: p.pool, schema: p.schema, actor: actor, reason: reason}
}

// Action is a recorded operation on a projection.
type Action struct {
	At   time.Time `json:"at"`
	Name string    `json:"name"`
	// Action is "pause", "resume", "rebuild", "cancel", "throttle", "switch", "rollback", "drop", "repair" or "verify".
	// For a mirror it is "resend"; see [Projections.Resend].
	Action  string `json:"action"`
	Version int    `json:"version,omitempty"` // 0 if the action named none
	Actor   string `json:"actor"`
	Reason  string `json:"reason"`

	// State is "waiting", "running", "done" or "failed" for the latest [Projections.StartVerify] and for rebuilds with a
	// [Scope], and otherwise empty. Done and Total are the progress of the verification. Report or Error is its result, which
	// is stored for at least 30 days.
	// An erasure deletes the result earlier, and the state is then "erased". A rebuild can also be "cancelled".
	State  string  `json:"state,omitempty"`
	Done   int64   `json:"done,omitempty"`
	Total  int64   `json:"total,omitempty"`
	Report *Report `json:"report,omitempty"`
	Error  string  `json:"error,omitempty"`

	// Scope is "stream", "tenant" or "everything": the scope that a worker has used for a rebuild with a [Scope]. For
	// "everything", the worker has only started the rebuild.
	Scope string `json:"scope,omitempty"`
	// Stream and Tenant are the stored names of the requested [Scope]. Any later erasure or deletion removes them.
	Stream string `json:"stream,omitempty"`
	Tenant string `json:"tenant,omitempty"`

	check uuid.UUID // zero unless a verification or a rebuild with a scope is stored
}

// History returns the latest 100 actions on a projection, newest first. An empty name selects all projections.
func (p *Projections) History(ctx context.Context, name string) ([]Action, error) {
	rows, _ := p.pool.Query(ctx, pgsql.Expand(`
SELECT a.at, a.consumer, a.action, a.version, a.actor, a.reason, (SELECT c.id FROM {schema}.projection_checks c WHERE c.id = a.id)
  FROM {schema}.projection_actions a WHERE $1 = '' OR a.consumer = $1 ORDER BY a.at DESC LIMIT 100`, p.schema), safetext.Clean(name))
	all, err := bulk.Collect(rows, func(a *Action) []any {
		return []any{&a.At, &a.Name, &a.Action, &a.Version, &a.Actor, &a.Reason, &a.check}
	})
	if i := slices.IndexFunc(all, func(a Action) bool { return a.check != uuid.Nil && a.Action == "verify" }); i >= 0 {
		err = p.readVerification(ctx, &all[i])
	}
	for i := 0; i < len(all) && err == nil; i++ {
		if all[i].check != uuid.Nil && all[i].Action == "rebuild" {
			err = p.readRebuild(ctx, &all[i])
		}
	}
	if err != nil {
		return nil, fmt.Errorf("projection: history of %q: %w", name, err)
	}
	return append([]Action{}, all...), nil
}

// erasedResult is the error that the SQL function erase_all_copies stores in every finished verification.
const erasedResult = "a subject was forgotten meanwhile: try again"

func (p *Projections) readVerification(ctx context.Context, a *Action) error {
	s, err := viewcheck.Stored(p.schema, a.check).State(ctx, p.pool)
	a.State, a.Done, a.Total, a.Error = "waiting", s.Done, s.Total, s.Error
	switch {
	case s.Error == erasedResult:
		a.State, a.Error = "erased", ""
	case s.Error != "":
		a.State = "failed"
	case s.Report != nil:
		a.State, a.Report = "done", new(reportOf(s.Report))
	case s.Attended:
		a.State = "running"
	}
	return err
}

func (p *Projections) readRebuild(ctx context.Context, a *Action) error {
	s, err := viewcheck.Stored(p.schema, a.check).RebuildState(ctx, p.pool)
	requested := scopeOf(s.Width, s.Name)
	a.Stream = requested.Stream
	a.Tenant = requested.Tenant
	if tenant := tenancy.OfKey(a.Stream); tenant != "" {
		// An error is ignored here, because the stream's name shows its tenant too.
		if hasTenants, _ := tenantsql.HasTenants(ctx, p.pool, p.schema); hasTenants {
			a.Tenant = tenant
		}
	}
	a.Error = s.Error
	switch {
	case s.Rebuilt == viewcheck.Nothing:
		a.State = "cancelled"
	case s.Rebuilt != "":
		a.State = "done"
		a.Scope = s.Rebuilt
	case s.Error != "":
		a.State = "failed"
	case s.Attended:
		a.State = "running"
	default:
		a.State = "waiting"
	}
	return err
}

// recorder begins transactions that first insert the record of an action, so a refused change leaves no record.
type recorder struct {
	*Projections
	action, name string
	version      int
}

func (p *Projections) recording(action, name string, version int) recorder {
	return recorder{p, action, name, version}
}

func (r recorder) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	tx, err := r.pool.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	if err := r.insert(ctx, tx, uuid.New()); err != nil {
		_ = tx.Rollback(ctx) // a failed rollback closes the connection
		return nil, err
	}
	return tx, nil
}

func (r recorder) insert(ctx context.Context, tx pgx.Tx, id uuid.UUID) error {
	const check bulk.Validator = "history"
	err := cmp.Or(check.Text("actor", r.actor, 200, "name a person or a program"), check.Text("reason", r.reason, 4000, "use a few lines of text"),
		check.That(r.version == int(int32(r.version)), "version", r.version, "is not installed", "see `daybook projection list`"))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	_, err = tx.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.projection_actions (id, consumer, version, action, actor, reason)
VALUES ($1, $2, $3, $4, coalesce(nullif($5, ''), current_user::text), $6)`, r.schema), id.String(), r.name, r.version, r.action, r.actor, r.reason)
	return err
}
