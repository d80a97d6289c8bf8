package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// groupOf returns the folder of internal/ that holds pkg, and the rest of its path. It reports false outside internal/.
func groupOf(pkg string) (name, rest string, ok bool) {
	below, ok := strings.CutPrefix(pkg, "internal/")
	name, rest, _ = strings.Cut(below, "/")
	return name, rest, ok
}

// checkGroup returns a message for each import of p that the rule of its group forbids.
func checkGroup(p listedPackage) (faults []string) {
	own, _, internal := groupOf(p.name())
	if !internal {
		return nil
	}
	i := slices.IndexFunc(groups, func(g group) bool { return g.name == own })
	if i < 0 {
		return []string{p.name() + " is in no group: move it into one of those in internal/checks/archtest/rules.go"}
	}
	g := groups[i]
	allows := func(list, name string) bool { return list == anything || slices.Contains(strings.Fields(list), name) }
	for _, path := range p.Imports {
		dep, local := localName(path)
		other, _, internal := groupOf(dep)
		if local && (internal && other != own && !allows(g.groups, other) || !internal && !allows(g.public, dep)) {
			faults = append(faults, p.name()+" must not import "+display(dep)+": see the rule of group "+own)
		}
	}
	if g.withoutPgx && slices.Contains(p.Deps, pgx) {
		faults = append(faults, p.name()+" must not depend on pgx: see the rule of group "+own)
	}
	// The root package and package app share a layer.
	if own == "app" && slices.Contains(p.Deps, strings.TrimSuffix(module, "/")) {
		faults = append(faults, p.name()+" must not depend on the root package: let App pass values")
	}
	return faults
}

func TestCheckGroupFindsFaults(t *testing.T) {
	t.Parallel()
	imports := func(pkg, dep string) listedPackage {
		return listedPackage{ImportPath: module + pkg, Imports: []string{module + dep}}
	}
	for text, p := range map[string]listedPackage{
		"is in no group":                          {ImportPath: module + "internal/novelty"},
		"must not import eventstore":              imports("internal/base/backoff", "eventstore"),
		"must not import eventstore/postgres":     imports("internal/worker/lease", "eventstore/postgres"),
		"must not import internal/ops/overview":   imports("internal/worker/lease", "internal/ops/overview"),
		"must not import internal/app/wiring":     imports("internal/ops/browse", "internal/app/wiring"),
		"must not import internal/worker/service": imports("internal/store/pgsql", "internal/worker/service"),
		"must not depend on pgx":                  {ImportPath: module + "internal/command/chain", Deps: []string{pgx}},
		"must not depend on internal/ops/browse":  {ImportPath: module + "projection", Deps: []string{module + "internal/ops/browse"}},
		"must not depend on internal/app/wiring":  {ImportPath: module + "projection", Deps: []string{module + "internal/app/wiring"}},
	} {
		if got := strings.Join(checkImports(p), "\n"); !strings.Contains(got, text) {
			t.Errorf("%s: got %q, want %q", p.ImportPath, got, text)
		}
	}
}

// A group's doc.go is the only list of its packages.
func TestEachGroupListsItsPackages(t *testing.T) {
	t.Parallel()
	existing := map[string][]string{}
	for _, p := range packages(t) {
		if name, rest, ok := groupOf(p.name()); ok && rest != "" && !strings.HasPrefix(p.name(), "internal/checks/release/") {
			existing[name] = append(existing[name], rest)
		}
	}
	item := regexp.MustCompile(`(?m)^//   - ([a-z0-9/]+): `)
	for _, g := range groups {
		text, err := os.ReadFile(filepath.Join(root(t), "internal", g.name, "doc.go"))
		if err != nil {
			t.Fatal(err)
		}
		var listed []string
		for _, match := range item.FindAllStringSubmatch(string(text), -1) {
			listed = append(listed, match[1])
		}
		slices.Sort(listed)
		if want := slices.Sorted(slices.Values(existing[g.name])); !slices.Equal(listed, want) {
			t.Errorf("internal/%s/doc.go lists %q, but the folder has %q", g.name, listed, want)
		}
	}
}
