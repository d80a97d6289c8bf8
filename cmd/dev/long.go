package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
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
functions that it skipped, as a whole or in part. They then run at 1 % of their
full size, and the sweeps at a fixed sample.`,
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

// skippedTests makes up for the quick tests, at their size.
func (d *dev) skippedTests(ctx context.Context, skipped []testName) error {
	args, err := d.skippedArgs(ctx, skipped, longPackages, gateSamples)
	if err != nil {
		return err
	}
	d.env = append(d.env, quickScale())
	if err := d.runLong(ctx, args); err != nil {
		return err
	}
	return gateSamples.checkPassed(d.passed)
}

// runLong runs go test with args, and then the tests of the benchmarks' own module.
func (d *dev) runLong(ctx context.Context, args []string) error {
	return d.withTestServer(ctx, func(env []string) error {
		env, flags := withFastBuild(env, longFlags)
		return errors.Join(
			d.executeTests(ctx, ".", env, testArgs(false, packageTimeout, slices.Concat(flags, args))),
			d.executeTests(ctx, "bench", env, testArgs(false, packageTimeout, flags)))
	})
}

// skippedArgs returns the arguments of go test for the functions that were skipped as a whole or in part, and for all
// functions of the packages that were left out. They share one run, so that no large package runs alone.
func (d *dev) skippedArgs(ctx context.Context, skipped []testName, leftOut []string, sweeps samples) ([]string, error) {
	var functions []testName
	for _, name := range skipped {
		if name.pkg != upgradeTests {
			function, _, _ := strings.Cut(name.test, "/")
			functions = append(functions, testName{name.pkg, function})
		}
	}
	for _, pkg := range leftOut {
		all, err := d.testFunctions(ctx, pkg)
		if err != nil {
			return nil, err
		}
		functions = append(functions, all...)
	}
	packages, err := d.testedPackages(ctx)
	packages = slices.DeleteFunc(packages, func(pkg string) bool {
		return !slices.ContainsFunc(functions, func(f testName) bool { return f.pkg == pkg })
	})
	return append([]string{sweeps.runFlag(functions)}, packages...), err
}

// testDeclaration matches the functions that go test runs, in formatted source.
var testDeclaration = regexp.MustCompile(`(?m)^func ((?:Test|Example|Fuzz)[^(]*)\(`)

// testFunctions lists the tests of a package from its source, because go test -list would link them.
func (d *dev) testFunctions(ctx context.Context, pkg string) ([]testName, error) {
	dir, err := d.output(ctx, d.root, "go", "list", "-find", "-f={{.Dir}}", pkg)
	if err != nil {
		return nil, err
	}
	files, err := fs.Glob(os.DirFS(dir), "*_test.go")
	if err != nil {
		return nil, err
	}
	var functions []testName
	for _, file := range files {
		source, err := os.ReadFile(filepath.Join(dir, file))
		if err != nil {
			return nil, err
		}
		for _, match := range testDeclaration.FindAllSubmatch(source, -1) {
			functions = append(functions, testName{pkg, string(match[1])})
		}
	}
	return functions, nil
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
