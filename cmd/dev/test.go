package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func (d *dev) testCommand() *cobra.Command {
	var withSuites bool
	cmd := d.withServerFlag(&cobra.Command{
		Use:   "test [-- ARGS]",
		Short: "Run the quick tests of every package; ARGS go to go test",
		Long: `Run the quick tests of every package. ARGS go to go test, packages included:

  go run ./cmd/dev test -- -run TestAppend ./eventstore/...

DAYBOOK_TEST_DATABASE_URL selects the server. Without it, all packages share a
throw-away server, which is removed afterwards, even after Ctrl-C.
DAYBOOK_DATABASE_URL is ignored.

Tests run at 1 % of their full size, without the race detector. Long tests run
only when -run selects them or FULL=1 is set; "dev long" runs them all.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if withSuites {
				args = append(args, suites...)
			}
			return d.test(cmd.Context(), args)
		},
	})
	cmd.Flags().BoolVar(&withSuites, "suites", false, "test the suites of internal/checks that a quick run of all packages leaves out")
	return cmd
}

func (d *dev) test(ctx context.Context, args []string) error {
	return d.withTestServer(ctx, func(env []string) error { return d.quickTests(ctx, env, args) })
}

func (d *dev) quickTests(ctx context.Context, env, args []string) error {
	if os.Getenv("FULL") != "1" {
		env = append(env, quickScale())
		env, args = withFastBuild(env, quickArgs(args))
	}
	return d.runTests(ctx, env, testArgs(false, packageTimeout, args))
}

// quickScale returns the variable that sets the size of quick tests.
func quickScale() string {
	return "DAYBOOK_TEST_SCALE=" + cmp.Or(os.Getenv("DAYBOOK_TEST_SCALE"), "0.01")
}

const (
	checks = "github.com/daybook-go/daybook/internal/checks/"

	// upgradeTests build earlier releases, and sourceTests use no server. A run of all packages on PostgreSQL 18 leaves
	// both out.
	upgradeTests = checks + "release"
	sourceTests  = checks + "archtest"
)

// suites test the whole module, and are slow to compile. `make test` leaves their quick tests to `make check`.
var suites = []string{
	checks + "e2e", upgradeTests, checks + "tenants", checks + "valuetest", checks + "operations",
	checks + "choices", checks + "laws",
}

// runTests narrows ./... to the packages that have tests. go test would compile the others too, and with them the
// broker clients.
func (d *dev) runTests(ctx context.Context, env, argv []string) error {
	if i := slices.Index(argv, "./..."); i >= 0 {
		packages, err := d.selectPackages(ctx, slices.Contains(argv, "-short"))
		if err != nil {
			return err
		}
		argv = slices.Replace(argv, i, i+1, packages...)
	}
	return d.executeTests(ctx, ".", env, argv)
}

// selectPackages returns the packages for a run of all tests, or of the quick ones.
func (d *dev) selectPackages(ctx context.Context, quick bool) ([]string, error) {
	packages, err := d.testedPackages(ctx)
	return slices.DeleteFunc(packages, func(pkg string) bool {
		return quick && slices.Contains(suites, pkg) || d.postgres18 && (pkg == upgradeTests || pkg == sourceTests)
	}), err
}

// testedPackages returns the packages that have tests, those with the most test files first. go test starts them in
// that order, so no large package runs alone at the end.
func (d *dev) testedPackages(ctx context.Context) ([]string, error) {
	const linePerFile = `{{range .TestGoFiles}}{{println $.ImportPath}}{{end}}{{range .XTestGoFiles}}{{println $.ImportPath}}{{end}}`
	lines, err := d.output(ctx, d.root, "go", "list", "-find", "-f", linePerFile, "./...")
	files := map[string]int{}
	for pkg := range strings.FieldsSeq(lines) {
		files[pkg]++
	}
	return slices.SortedFunc(maps.Keys(files), func(a, b string) int {
		return cmp.Or(cmp.Compare(files[b], files[a]), cmp.Compare(a, b))
	}), err
}

// quickArgs skips long tests unless the caller selects tests by name. Tests often wait, so the
// parallelism exceeds two cores; it is fixed so that many cores do not exhaust the server's connections.
func quickArgs(args []string) []string {
	flags := []string{"-p=3", "-parallel=3"}
	if !slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(strings.TrimLeft(a, "-"), "run") }) {
		flags = append(flags, "-short")
	}
	return append(flags, args...)
}

// withTestServer finds or starts a test server, and calls run with the environment variables that point to it.
func (d *dev) withTestServer(ctx context.Context, run func(env []string) error) (err error) {
	if err := d.shareCompilerFlags(ctx); err != nil {
		return err
	}
	found, err := d.findTestServer(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, found.Close()) }()
	fmt.Fprintln(d.out, found)
	return run(testEnv(found))
}

func (d *dev) findTestServer(ctx context.Context) (*pgserver.Found, error) {
	if d.postgres18 {
		return d.startPostgres18(ctx)
	}
	own := pgserver.Temporary(pgserver.Options{Dir: memoryDir()})
	return pgserver.Find(ctx, pgserver.FromEnv(pgserver.TestVariable), own, pgserver.Container(), pgserver.SystemPackages(d.out, own))
}

// testEnv returns the variables that point tests at server. It clears DAYBOOK_DATABASE_URL, so that no test reaches a
// developer's database.
func testEnv(server *pgserver.Found) []string {
	return []string{pgserver.TestVariable + "=" + server.URL(), pgserver.RunVariable + "="}
}

// packageTimeout is how long the tests of one package may take. It only stops a hang, so it leaves room for a slow
// machine, where the laws at full size, or the tests of App with the race detector, need over an hour.
const packageTimeout = "120m"

// testArgs returns the go test command line. args come last, so that they override the defaults. If they name no
// package, all packages are tested.
func testArgs(race bool, limit string, args []string) []string {
	argv := []string{"go", "test"}
	if race {
		argv = append(argv, "-race")
	}
	argv = append(argv, "-shuffle=on", "-count=1", "-timeout="+limit)
	argv = append(argv, args...)
	if namesPackage(args) {
		return argv
	}
	return append(argv, "./...")
}

func namesPackage(args []string) bool {
	return slices.ContainsFunc(args, func(a string) bool {
		return strings.HasPrefix(a, "./") || a == "." || strings.HasPrefix(a, "github.com/")
	})
}

// canUseRaceDetector reports whether cgo and a C compiler are available, which the race detector needs.
func canUseRaceDetector(ctx context.Context) (ok bool, why string) {
	out, err := exec.CommandContext(ctx, "go", "env", "CGO_ENABLED", "CC").Output()
	if err != nil {
		return false, "go env failed: " + err.Error()
	}
	enabled, cc, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	return cgoWorks(enabled, cc, func(p string) bool { _, err := exec.LookPath(p); return err == nil })
}

func cgoWorks(enabled, cc string, installed func(string) bool) (ok bool, why string) {
	// CC may carry flags.
	fields := strings.Fields(cc)
	switch {
	case len(fields) == 0 || !installed(fields[0]):
		return false, "no C compiler is installed (e.g. apt-get install gcc)"
	case enabled != "1":
		return false, "cgo is switched off (CGO_ENABLED=" + enabled + ")"
	default:
		return true, ""
	}
}
