package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

func (d *dev) longCommand() *cobra.Command {
	return d.withServerFlag(&cobra.Command{
		Use:   "long [FILE]",
		Short: "Run the long tests too, without the race detector",
		Long: `Run all tests at 10 % of their full size, without the race detector. The server
is as for "dev test". The upgrades and the integration tests are left out.

With the FILE that "dev test --skipped FILE" has written, run only the test
functions that it skipped, as a whole or in part.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return d.allTests(cmd.Context())
			}
			skipped, err := readSkipped(args[0])
			if err != nil {
				return err
			}
			return d.skippedTests(cmd.Context(), skipped)
		},
	})
}

// longFlags let six tests run at once. Most have several busy processes, so more would only starve each other.
var longFlags = []string{"-p=3", "-parallel=2"}

func (d *dev) allTests(ctx context.Context) error {
	packages, err := d.testedPackages(ctx)
	if err != nil {
		return err
	}
	return d.runLong(ctx, slices.DeleteFunc(packages, func(pkg string) bool { return pkg == upgradeTests }))
}

func (d *dev) skippedTests(ctx context.Context, skipped []testName) error {
	packages, err := d.testedPackages(ctx)
	if err != nil {
		return err
	}
	return d.runLong(ctx, skippedRuns(packages, skipped)...)
}

// runLong runs go test with each list of arguments, and then the tests of the benchmarks' own module.
func (d *dev) runLong(ctx context.Context, runs ...[]string) error {
	return d.withTestServer(ctx, func(env []string) (err error) {
		env, flags := withFastBuild(env, longFlags)
		for _, args := range runs {
			err = errors.Join(err, d.executeTests(ctx, ".", env, testArgs(false, packageTimeout, slices.Concat(flags, args))))
		}
		return errors.Join(err, d.executeTests(ctx, "bench", env, testArgs(false, packageTimeout, flags)))
	})
}

// skippedRuns returns the arguments of the go test runs that make up for the quick tests: one for the skipped test
// functions, and one for the packages that the quick tests leave out. The packages keep their order.
//
// go test has one pattern for all packages, so a quick test that shares its name with a long one runs again.
func skippedRuns(packages []string, skipped []testName) [][]string {
	functions := map[string]bool{}
	incomplete := map[string]bool{}
	for _, name := range skipped {
		if name.pkg != upgradeTests {
			function, _, _ := strings.Cut(name.test, "/")
			functions[regexp.QuoteMeta(function)] = true
			incomplete[name.pkg] = true
		}
	}
	args := []string{"-run=^(" + strings.Join(slices.Sorted(maps.Keys(functions)), "|") + ")$"}
	for _, pkg := range packages {
		if incomplete[pkg] {
			args = append(args, pkg)
		}
	}
	return [][]string{args, longPackages}
}

// writeSkipped writes one line per test: its package, a space and its name, which go test keeps free of spaces.
func writeSkipped(file string, skipped []testName) error {
	var lines strings.Builder
	for _, name := range skipped {
		fmt.Fprintln(&lines, name.pkg, name.test)
	}
	return os.WriteFile(file, []byte(lines.String()), 0o644)
}

func readSkipped(file string) ([]testName, error) {
	const remedy = `write it with "dev test --skipped FILE"`
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("dev: read the skipped tests: %w: %s", err, remedy)
	}
	var skipped []testName
	for line := range strings.Lines(string(data)) {
		fields := strings.Fields(line)
		if len(fields) != 2 {
			return nil, fmt.Errorf("dev: %s has the line %q, want a package and a test: %s", file, line, remedy)
		}
		skipped = append(skipped, testName{fields[0], fields[1]})
	}
	if len(skipped) == 0 {
		return nil, fmt.Errorf("dev: %s names no test: %s", file, remedy)
	}
	return skipped, nil
}
