package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// staticcheck is the pinned version that go run fetches.
const staticcheck = "honnef.co/go/tools/cmd/staticcheck@v0.8.2"

func (d *dev) lintCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "lint",
		Short: "Check format, build, vet, staticcheck, forgotten events, go.mod, file sizes and the documented API",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return d.lint(cmd.Context()) },
	}
}

// lint runs every check, even after one has failed, so that one run shows all problems.
func (d *dev) lint(ctx context.Context) error {
	dirs, err := modules(d.root)
	if err != nil {
		return fmt.Errorf("dev: lint: %w", err)
	}
	if err := d.shareCompilerFlags(ctx); err != nil {
		return fmt.Errorf("dev: lint: %w", err)
	}
	d.env = append(d.env, "GOGC=400", "GOMEMLIMIT=6GiB")
	failed := 0
	last := time.Now()
	check := func(name string, err error) {
		fmt.Fprintf(d.out, "%7.1f s  %s\n", time.Since(last).Seconds(), name)
		last = time.Now()
		if err != nil {
			failed++
			fmt.Fprintf(d.out, "lint: %s: %v\n", name, err)
		}
	}
	check("gofmt", d.checkFormat(ctx))
	check("file sizes", d.checkFileSizes(ctx))
	check("documented API", d.checkAPI(ctx))
	// Only a test can put the tutorial's program together.
	check("go-check-sumtype", d.execute(ctx, ".", nil, "go", "test", "-count=1", "-run=^TestNoEventIsForgotten$", "./internal/checks/docs"))
	for _, dir := range dirs {
		for _, argv := range [][]string{
			{"go", "build", "-o", os.DevNull, "./..."},
			{"go", "vet", "./..."},
			{"go", "run", staticcheck, "./..."},
			{"go", "mod", "tidy", "-diff"},
		} {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			check(fmt.Sprintf("%s in %s", strings.Join(argv, " "), dir), d.execute(ctx, dir, nil, argv...))
		}
	}
	if failed > 0 {
		fmt.Fprintf(d.out, "lint: %d of %d checks failed\n", failed, 4+4*len(dirs))
		return &exitError{1}
	}
	fmt.Fprintf(d.out, "lint: ok, %d modules\n", len(dirs))
	return nil
}

// checkFormat returns an error that names the files that gofmt would change.
func (d *dev) checkFormat(ctx context.Context) error {
	out, err := d.output(ctx, d.root, "gofmt", "-l", ".")
	if err != nil {
		return err
	}
	if files := strings.Fields(out); len(files) > 0 {
		return fmt.Errorf("not formatted, run gofmt -w: %s", strings.Join(files, " "))
	}
	return nil
}
