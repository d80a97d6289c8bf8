package preflight

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"runtime/debug"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// findingStore returns the stored findings of the release. A release is one executable with its registrations and the
// risks that it accepts.
func (rel Release) findingStore(pool *pgxpool.Pool) findingstore.Store {
	s := findingstore.Store{DB: pool, Schema: rel.Schema, Wiring: hashOf(rel.registrations())}
	s.Release = hashOf(append([]string{s.Wiring, report.BuildID()}, rel.Accept...))
	if build, ok := debug.ReadBuildInfo(); ok {
		s.Program = build.Path
	}
	return s
}

func hashOf(names []string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q", slices.Sorted(slices.Values(names)))))
}

// registrations describes what the release registers. The result is the same in all roles.
func (rel Release) registrations() []string {
	w := rel.Program
	names := append(rel.Bus.Types(), w.Tags(nil, rel.Schema).Declarations()...)
	for _, r := range w.Aggregates {
		names = append(names, fmt.Sprint("aggregate ", r.Category, r.Events.Types()))
	}
	for _, p := range w.Projections() {
		names = append(names, "projection "+p.ConsumerRef().String())
	}
	for i, parts := range w.SagaParts() {
		outline, _ := json.Marshal(parts.Outline) // it has only texts and numbers
		names = append(names, fmt.Sprintf("saga %s %s", w.Sagas[i].Name(), outline))
	}
	for _, in := range w.InboxConfigs {
		names = append(names, "inbox "+in.Name)
	}
	for _, j := range w.Jobs {
		names = append(names, "job "+j.Name)
	}
	for _, r := range w.Routes {
		names = append(names, fmt.Sprint("route ", r.Topic, r.Categories, r.Types, r.Patterns))
	}
	return names
}
