package archtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// checkCopyable returns a message for each import that would not work in a copy of a reference application, or would tie
// the copy to another example.
func checkCopyable(p listedPackage) (faults []string) {
	i := slices.IndexFunc(referenceApplications, func(app string) bool { return within(p.name(), app) })
	if i < 0 {
		return nil
	}
	for _, path := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
		dep, local := localName(path)
		if !local || within(dep, referenceApplications[i]) {
			continue
		}
		if slices.Contains(strings.Split(dep, "/"), "internal") || within(dep, "examples") && !within(dep, "examples/shared") {
			faults = append(faults, fmt.Sprintf("%s must not import %s: users copy it with its tests, so use the public API or examples/shared", p.name(), dep))
		}
	}
	return faults
}

func TestReferenceApplicationsMayImportNothingInternal(t *testing.T) {
	for _, p := range []listedPackage{
		{ImportPath: module + "examples/ledger", Imports: []string{module + "internal/base/backoff"}},
		{ImportPath: module + "examples/ledger/api", XTestImports: []string{module + "internal/testkit/pgtest"}},
		{ImportPath: module + "examples/checkout", TestImports: []string{module + "examples/shared/internal/table"}},
		{ImportPath: module + "examples/orders", Imports: []string{module + "examples/ledger/journal"}},
	} {
		if faults := checkImports(p); len(faults) != 1 || !strings.Contains(faults[0], "users copy it") {
			t.Errorf("%+v: got %q, want one fault about copies", p, faults)
		}
	}
}
