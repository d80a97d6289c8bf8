package transfer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/browse"
)

// maxMisfits is the most problems of payloads that an import names.
const maxMisfits = 20

// checkShapes refuses the new events that the application cannot read as they are, and reports those that it cannot check.
func (im *importer) checkShapes(ctx context.Context) error {
	source := shapecheck.FromOtherSystem
	if im.exported {
		source = shapecheck.FromExport
	}
	check, err := shapecheck.Checker{DB: im.conn, Schema: im.Schema, Logger: slog.New(slog.DiscardHandler)}.NewImportCheck(ctx, source)
	if err != nil {
		return err
	}
	var line int64
	var stream string
	var e shape.Entry
	var data pgtype.DriverBytes // not copied
	rows, _ := im.conn.Query(ctx, `SELECT line, stream_id, type, schema_version, content_type, data FROM planned WHERE number > stored ORDER BY line`)
	if _, err := pgx.ForEachRow(rows, []any{&line, &stream, &e.Name, &e.Version, &e.ContentType, &data}, func() error {
		check.Add(line, stream, e, data)
		return nil
	}); err != nil {
		return err
	}
	misfits, err := check.Misfits(ctx)
	if err != nil {
		return err
	}
	for i, u := range check.UnknownCategories {
		check.UnknownCategories[i].Nearest = nearest(u.Category, check.Categories())
	}
	im.result.ImportReport = check.ImportReport
	var refusals []string
	for _, m := range misfits {
		list := &refusals
		if im.SkipShapeCheck || im.sourceMayRun(m.Release) {
			list = &im.result.Misfits
		}
		if len(*list) < maxMisfits {
			*list = append(*list, fmt.Sprintf("line %d: stream %q: %s", m.Line, m.Stream, m.Text))
		}
	}
	if len(refusals) == 0 {
		return nil
	}
	return fmt.Errorf("%s\nthe application cannot read these events as they are, and a stored event cannot be corrected: "+
		"to import them for a later release, give --skip-shape-check", strings.Join(refusals, "\n"))
}

// sourceMayRun reports whether the input is the export of a store on which a release may have started. Such a store can
// hold events that the release does not read in full, as after a rollback, and it must be possible to copy it.
func (in *input) sourceMayRun(release string) bool {
	return in.isExport && (in.releases == nil || slices.Contains(in.releases, release))
}

// nearest returns the category that differs least from name, apart from case, or "" if none is similar.
func nearest(name string, categories []string) (best string) {
	limit := min(len(name)/3, 2) + 1
	for _, category := range categories {
		if distance := browse.EditDistance(strings.ToLower(name), strings.ToLower(category)); distance < limit {
			best, limit = category, distance
		}
	}
	return best
}
