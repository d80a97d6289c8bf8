package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
)

// compilerFlags apply to everything that the checks compile, so that each package is compiled once with the race
// detector and once without. Inlining costs more time to compile than it saves, except in the packages that follow it
// here. The standard library and pgx keep the defaults, with which go run has compiled them for this program.
var compilerFlags = []string{
	"-gcflags=all=-l -dwarf=false",
	"-gcflags=std=",
	"-gcflags=github.com/jackc/...=",
	"-gcflags=honnef.co/go/tools/...=-dwarf=false",
	"-gcflags=github.com/daybook-go/daybook/internal/evolution/upcast=", // a test counts the allocations of its iterators
}

// shareCompilerFlags adds compilerFlags to the GOFLAGS of every program that d starts. They then also reach the go
// commands that tests, staticcheck and apidiff run.
func (d *dev) shareCompilerFlags(ctx context.Context) error {
	flags, err := d.output(ctx, d.root, "go", "env", "GOFLAGS")
	if err != nil {
		return err
	}
	// The caller's flags come last, so that they take precedence.
	d.env = append(d.env, "GOFLAGS='"+strings.Join(compilerFlags, "' '")+"' "+flags)
	return nil
}

// withFastBuild leaves vet to lint, and lets the compiler and the linker rarely collect garbage, which makes them a
// quarter faster. The limit must stay well above what the largest package of tests needs, which is about 800 MB. The
// tests keep the defaults.
func withFastBuild(env, args []string) (_, _ []string) {
	return append(env, "GOGC=off", "GOMEMLIMIT=2GiB"), append([]string{"-vet=off", "-exec=env -u GOGC -u GOMEMLIMIT"}, args...)
}

func (d *dev) precompileCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "precompile",
		Short: "Fill the build cache for torture, without linking or running a test",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return d.precompile(cmd.Context()) },
	}
}

func (d *dev) precompile(ctx context.Context) error {
	if err := d.shareCompilerFlags(ctx); err != nil {
		return err
	}
	packages, err := d.testedPackages(ctx)
	if err != nil {
		return err
	}
	argv := []string{"go", "list", "-export", "-test", "-f={{/* no output */}}"}
	if race, _ := canUseRaceDetector(ctx); race {
		argv = append(argv, "-race")
	}
	env, _ := withFastBuild(nil, nil)
	return d.execute(ctx, ".", env, append(argv, packages...)...)
}
