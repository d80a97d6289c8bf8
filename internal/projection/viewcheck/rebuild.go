package viewcheck

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// SubmitRebuild requests a rebuild of [OneStream] or [OneTenant]. name is the stored name of that stream or tenant.
func SubmitRebuild(ctx context.Context, tx pgx.Tx, b versions.Build, width, name string) (Request, error) {
	r, err := Submit(ctx, tx, b.Ref, &name)
	if err == nil {
		_, err = tx.Exec(ctx, pgsql.Expand("UPDATE {schema}.projection_checks SET scope = $2 WHERE id = $1", b.Store), r.id.String(), width)
	}
	return r, err
}

// CancelRebuilds ends the unfinished requests of [SubmitRebuild] for a projection, and reports whether there were any.
func CancelRebuilds(ctx context.Context, db pgsql.DB, store, name string) (bool, error) {
	tag, err := pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(`
UPDATE {schema}.projection_checks SET ended_at = clock_timestamp(), report = NULL, rebuilt = $4
 WHERE consumer = $1 AND scope IN ($2, $3) AND ended_at IS NULL`, store), name, OneStream, OneTenant, Nothing)
	return tag.RowsAffected() > 0, err
}

// RebuildState is the progress of a request of [SubmitRebuild].
type RebuildState struct {
	// Width and Name are the arguments of [SubmitRebuild]. An erasure or a deletion empties Name.
	Width, Name string
	// Rebuilt is the scope that the worker has used, once it has finished, or [Nothing]. For [Everything], it has started a
	// shadow.
	Rebuilt string
	Error   string
	// Attended is as in [State].
	Attended bool
}

// RebuildState reads the progress of r.
func (r Request) RebuildState(ctx context.Context, db pgsql.DB) (s RebuildState, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT scope, coalesce(repair_key, ''), rebuilt, CASE rebuilt WHEN '' THEN coalesce(error, '') ELSE '' END, `+attendedSQL+`
  FROM {schema}.projection_checks WHERE id = $1`, r.store), r.id.String()).Scan(&s.Width, &s.Name, &s.Rebuilt, &s.Error, &s.Attended)
	if errors.Is(err, pgx.ErrNoRows) {
		return RebuildState{Error: "the version was dropped meanwhile: try again"}, nil
	}
	return s, err
}

// SubmitErasure implements [versions.InPlace]. A worker deletes the request when it has succeeded. If the previous
// request has ended in any other way, such as for a view without a narrower scope, the view needs a shadow.
func SubmitErasure(ctx context.Context, tx pgx.Tx, b versions.Build) (requested bool, err error) {
	if !b.CanRecompute() {
		return false, nil
	}
	tag, err := tx.Exec(ctx, pgsql.Expand(`
WITH failed AS (DELETE FROM {schema}.projection_checks WHERE consumer = $2 AND version = $3 AND scope = $4 AND ended_at IS NOT NULL RETURNING id)
INSERT INTO {schema}.projection_checks (id, consumer, version, scope) SELECT $1::uuid, $2, $3, $4 WHERE NOT EXISTS (TABLE failed)`, b.Store),
		uuid.NewString(), b.Name, b.Version, versions.ErasureScope)
	return tag.RowsAffected() > 0, err
}

func (c *check) repair(ctx context.Context) error {
	return c.inGeneration(ctx, func() error {
		s, err := c.keyScope(ctx, *c.key)
		if err != nil {
			return err
		}
		return c.refold(ctx, s)
	})
}

// rebuild executes an operator's request, and notes the scope that it has used.
func (c *check) rebuild(ctx context.Context) error {
	return c.inGeneration(ctx, func() (err error) {
		var s scope
		if c.width == OneStream {
			s, err = c.streamScope(ctx, []string{*c.key})
		} else {
			s, err = c.tenantScope(ctx, *c.key)
		}
		if err != nil {
			return err
		}
		c.rebuilt = s.width
		if s.width == Everything {
			return versions.Rebuild(ctx, c.Pool.Work, c.Build.Store, c.Build.Name)
		}
		return c.refold(ctx, s)
	})
}

var errNeedsShadow = errors.New("the view has no narrower scope than everything")

// erase rebuilds the rows that the pending erasures and deletions have changed, and then removes their marks.
func (c *check) erase(ctx context.Context) error {
	marks, err := versions.ReadMarks(ctx, c.Pool.Work, c.Build)
	if err != nil || len(marks.Subjects) == 0 {
		return err
	}
	if marks.Unknown {
		return errNeedsShadow
	}
	// Whatever was computed before the marks existed may hold erased values, so it must not be written any more.
	if err := versions.Interrupt(ctx, c.Pool.Work, c.Build); err != nil {
		return err
	}
	return c.inGeneration(ctx, func() error {
		s, err := c.streamScope(ctx, marks.Streams)
		if err != nil {
			return err
		}
		if s.width == Everything {
			return errNeedsShadow
		}
		if err := c.refold(ctx, s); err != nil {
			return err
		}
		return c.transact(ctx, func(tx pgx.Tx) error { return marks.Clear(ctx, tx, c.Build) })
	})
}
