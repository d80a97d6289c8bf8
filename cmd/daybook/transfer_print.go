package main

import (
	"io"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/transfer"
)

// printImportWarnings prints what an operator should know before the first event is stored.
func printImportWarnings(w io.Writer, r transfer.ImportResult) {
	if r.NoAggregates {
		printLine(w, "The store has recorded no aggregates, so no category could be checked, and no payload of an aggregate. To check them, run App.Migrate first.")
	}
	for _, u := range r.UnknownCategories {
		printf(w, "Warning: no aggregate loads the category %q (line %d), so commands do not see its events, although views may count them.", u.Category, u.Line)
		if u.Nearest != "" {
			printf(w, " Did you mean %q?", u.Nearest)
		}
		printLine(w)
	}
	for _, u := range r.UnknownTypes {
		printf(w, "Type %q has no recorded shape in schema version %d (line %d), so its payloads are not checked.\n", u.Type, u.SchemaVersion, u.Line)
	}
	if max(len(r.UnknownCategories), len(r.UnknownTypes)) == shapecheck.MaxUnknown {
		printf(w, "Only the first %d categories and types are listed.\n", shapecheck.MaxUnknown)
	}
	if len(r.OwnDecoders) > 0 {
		printf(w, "Only the application can decode these, so their values are not checked: %s.\n", strings.Join(r.OwnDecoders, ", "))
	}
	if len(r.TagsNotReady) > 0 {
		printf(w, "Warning: these tags and unique keys are not ready from the first stored event until the workers have tagged the last: %s. "+
			"Commands that use them fail meanwhile, on every stream. App.Import avoids that.\n", strings.Join(r.TagsNotReady, ", "))
	}
	for _, misfit := range r.Misfits {
		printf(w, "Warning: the application will refuse or misread these events: %s.\n", misfit)
	}
}

// printLeftOut lists the first streams that an import leaves out.
func printLeftOut(w io.Writer, r transfer.ImportResult) {
	const shown = 10
	if len(r.LeftOut) == 0 {
		return
	}
	printf(w, "Left out, because the store has other events: %s of %s.\n", pluralize(r.LeftOutEvents, "event"), pluralize(len(r.LeftOut), "stream"))
	for _, s := range r.LeftOut[:min(len(r.LeftOut), shown)] {
		printf(w, "  %s from version %d\n", s.Stream, s.Version)
	}
	if len(r.LeftOut) > shown {
		printf(w, "  and %d more; -o json lists all\n", len(r.LeftOut)-shown)
	}
}
