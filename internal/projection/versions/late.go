package versions

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The rules for late events. One of them ends the Fields of a window, unless a release before 1.0 has installed it.
const (
	CountsLateEvents = "late events count"
	FreezesWindows   = "closed windows are frozen"
)

// LacksLateRule reports whether b is a window that has yet to get its rule from [SetLateRule].
func (b Build) LacksLateRule() bool {
	return b.IsWindow() && !slices.Contains(b.Fields, CountsLateEvents) && !slices.Contains(b.Fields, FreezesWindows)
}

// HasShape reports whether a window with these Fields fits b. Either rule fits a build that lacks one.
func (b Build) HasShape(shape []string) bool {
	if b.LacksLateRule() {
		shape = shape[:len(shape)-1]
	}
	return slices.Equal(b.Fields, shape)
}

// SetLateRule stores the shape of a window's version and of its shadow. If late events count from now on, it rebuilds
// the rows that lack some. The caller holds [Lock].
func SetLateRule(ctx context.Context, tx pgx.Tx, ref registry.Ref, shape []string) error {
	builds, err := List(ctx, tx, ref.Store, ref.Name)
	if err != nil {
		return err
	}
	_, rebuilding := Find(builds, -ref.Version)
	for _, b := range builds {
		if b.Number() != ref.Version {
			continue
		}
		b.Fields = shape
		var lacksEvents bool
		err := update(ctx, tx, b.Ref, "fields = $3", shape)
		if err == nil && slices.Contains(shape, CountsLateEvents) {
			err = tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+pgsql.Quote(b.Storage(), b.Name+"_late")+" WHERE reason = 'late')").Scan(&lacksEvents)
		}
		switch {
		case lacksEvents && b.Role != Active:
			err = emptyBuild(ctx, tx, b)
		case lacksEvents && !rebuilding:
			err = addShadowWithDiscards(ctx, tx, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
