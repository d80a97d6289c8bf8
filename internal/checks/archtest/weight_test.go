package archtest

import (
	"fmt"
	"go/build"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A user's `go mod tidy` downloads the modules of the packages that the program links, and of everything that the tests
// of those packages import, on any platform.

// maxModules limits the third-party modules that `go mod tidy` downloads for docs/quickstart.md, including its tool.
const maxModules = 40

// quickstartModules maps each module that this module imports for the quickstart to the further modules that it brings
// in. TestQuickstartTidy checks the table.
var quickstartModules = map[string][]string{
	"github.com/ThreeDotsLabs/watermill": {"github.com/lithammer/shortuuid/v3", "github.com/oklog/ulid", "github.com/pkg/errors"},
	"github.com/adhocore/gronx":          nil,
	"github.com/failsafe-go/failsafe-go": {
		"github.com/bits-and-blooms/bitset", "github.com/influxdata/tdigest", "golang.org/x/exp", "golang.org/x/net",
		"gonum.org/v1/gonum", "google.golang.org/genproto/googleapis/rpc", "google.golang.org/grpc",
	},
	"github.com/google/go-cmp":           nil,
	"github.com/google/uuid":             nil,
	"github.com/govalues/decimal":        nil,
	"github.com/hashicorp/golang-lru/v2": nil,
	"github.com/jackc/pgx/v5": {
		"github.com/jackc/pgpassfile", "github.com/jackc/pgservicefile", "github.com/jackc/puddle/v2",
		"github.com/stretchr/testify", "go.yaml.in/yaml/v3",
	},
	"github.com/spf13/cobra":            {"github.com/inconshreveable/mousetrap"},
	"github.com/spf13/pflag":            nil,
	"github.com/tink-crypto/tink-go/v2": {"github.com/c2sp/wycheproof", "golang.org/x/crypto"},
	// The go command downloads version 4 to check that it has no directory v5.
	"github.com/vmihailenco/msgpack/v5": {"github.com/vmihailenco/msgpack", "github.com/vmihailenco/tagparser/v2"},
	"go.uber.org/goleak":                nil,
	"golang.org/x/sync":                 nil,
	"golang.org/x/term":                 {"golang.org/x/sys"},
	"golang.org/x/text":                 nil,
	"google.golang.org/protobuf":        nil,
	"pgregory.net/rapid":                nil,
}

// importGraph holds the imports of this module's packages under all build tags, by import path.
type importGraph map[string]struct{ imports, testImports []string }

func loadImportGraph(t *testing.T) importGraph {
	t.Helper()
	allTags := build.Default
	allTags.UseAllFiles = true
	graph := importGraph{}
	for _, listed := range packages(t) {
		p, err := allTags.ImportDir(listed.Dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		graph[listed.ImportPath] = struct{ imports, testImports []string }{p.Imports, slices.Concat(p.TestImports, p.XTestImports)}
	}
	return graph
}

// thirdParty returns the third-party packages that `go mod tidy` reaches first from a program that links roots, each
// with an import chain.
func (g importGraph) thirdParty(roots ...string) map[string]string {
	chains := map[string]string{}
	var queue []string
	reach := func(chain string, paths []string) {
		for _, path := range paths {
			if chains[path] == "" && !isStandard(path) {
				chains[path], queue = chain+strings.TrimPrefix(path, module), append(queue, path)
			}
		}
	}
	followImports := func() {
		for ; len(queue) > 0; queue = queue[1:] {
			reach(chains[queue[0]]+" → ", g[queue[0]].imports)
		}
	}
	reach("", roots)
	followImports()
	for _, linked := range slices.Sorted(maps.Keys(chains)) {
		reach(chains[linked]+" → its tests → ", g[linked].testImports)
	}
	followImports()
	maps.DeleteFunc(chains, func(path, _ string) bool { _, local := g[path]; return local })
	return chains
}

// quickstartDownloads returns the modules that the quickstart needs according to quickstartModules, and the import
// chains of the packages that the table lacks.
func (g importGraph) quickstartDownloads() (modules, unknown []string) {
	known := slices.Collect(maps.Keys(quickstartModules))
	for path, chain := range g.thirdParty(append([]string{module + "cmd/daybook"}, g[module+"examples/quickstart"].imports...)...) {
		if i := slices.IndexFunc(known, func(m string) bool { return within(path, m) }); i >= 0 {
			modules = append(append(modules, known[i]), quickstartModules[known[i]]...)
		} else {
			unknown = append(unknown, chain)
		}
	}
	slices.Sort(modules)
	slices.Sort(unknown)
	return slices.Compact(modules), unknown
}

// weightFaults returns a message for each import that makes users download or compile too much.
func (g importGraph) weightFaults() (faults []string) {
	modules, unknown := g.quickstartDownloads()
	if len(modules) > maxModules {
		faults = append(faults, fmt.Sprintf("the quickstart needs %d modules, want at most %d: %s", len(modules), maxModules, modules))
	}
	for _, chain := range unknown {
		faults = append(faults, fmt.Sprintf("the quickstart needs %d modules of at most %d, and this import adds more: %s; "+
			"move the test to internal/checks, or add the module to quickstartModules", len(modules), maxModules, chain))
	}
	notImported := regexp.MustCompile(`/internal/|/examples/|/cmd/dev$|/postgrestest$`)
	for _, pkg := range slices.Sorted(maps.Keys(g)) {
		if notImported.MatchString(pkg) {
			continue
		}
		if chain := g.thirdParty(pkg)[testcontainers]; chain != "" {
			faults = append(faults, "only users of postgrestest may need testcontainers: "+chain+"; use internal/testkit/pgtest")
		}
	}
	return faults
}

func TestDependencyWeight(t *testing.T) {
	t.Parallel()
	for _, fault := range loadImportGraph(t).weightFaults() {
		t.Error(fault)
	}
}

func TestWeightCheckFindsFaults(t *testing.T) {
	t.Parallel()
	const postgrestest, heavy = module + "eventstore/postgres/postgrestest", "example.com/heavy"
	const toContainer = "eventstore/postgres/postgrestest → internal/testkit/pgcontainer → " + testcontainers
	original := loadImportGraph(t)
	for _, c := range []struct {
		pkg, imports string
		inTest       bool
		want         string
	}{
		{"internal/base/backoff", heavy, false, "internal/base/backoff → " + heavy},
		{"internal/base/backoff", heavy, true, "internal/base/backoff → its tests → " + heavy},
		{"cmd/daybook", postgrestest, true, "adds more: cmd/daybook → its tests → " + toContainer},
		{"saga/sagatest", postgrestest, false, "testcontainers: saga/sagatest → " + toContainer},
		{"projection/projectiontest", postgrestest, true, "testcontainers: projection/projectiontest → its tests → " + toContainer},
		{"internal/testkit/livetest", heavy, true, ""}, // only tests import livetest, so tidy ignores its own tests
	} {
		graph := maps.Clone(original)
		p := graph[module+c.pkg]
		if c.inTest {
			p.testImports = append(slices.Clone(p.testImports), c.imports)
		} else {
			p.imports = append(slices.Clone(p.imports), c.imports)
		}
		graph[module+c.pkg] = p
		if got := strings.Join(graph.weightFaults(), "\n"); !strings.Contains(got, c.want) || c.want == "" && strings.Contains(got, heavy) {
			t.Errorf("%s imports %s: got %q, want %q", c.pkg, c.imports, got, c.want)
		}
	}
}

// The real `go mod tidy` also sees the imports and tests of third-party packages, which change with their versions.
func TestQuickstartTidy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"examples/quickstart/main.go", "examples/quickstart/account.go", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(root(t), name))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(name)), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	daybook := strings.TrimSuffix(module, "/")
	for _, args := range [][]string{
		{"mod", "init", "example.com/bank"},
		{"mod", "edit", "-require=" + daybook + "@v0.0.0", "-replace=" + daybook + "=" + root(t), "-tool=" + module + "cmd/daybook"},
		{"mod", "tidy"},
	} {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("go %s: %v\n%s", args, err, out)
		}
	}
	sums, err := os.ReadFile(filepath.Join(dir, "go.sum"))
	if err != nil {
		t.Fatal(err)
	}
	got := []string{"github.com/vmihailenco/msgpack"} // downloaded, but absent from go.sum
	for line := range strings.Lines(string(sums)) {
		if fields := strings.Fields(line); !strings.HasSuffix(fields[1], "/go.mod") {
			got = append(got, fields[0])
		}
	}
	got = slices.Compact(slices.Sorted(slices.Values(got)))
	if want, _ := loadImportGraph(t).quickstartDownloads(); !slices.Equal(got, want) || len(got) > maxModules {
		t.Errorf("go mod tidy needs these %d modules, want at most %d:\n%s\nquickstartModules predicts:\n%s", len(got), maxModules, got, want)
	}
}
