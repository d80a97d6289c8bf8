package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/internal/checks/release"
)

// These bound the rates and the times of this tree, divided by those of the latest release.
const (
	minKeptRate = 0.95
	maxSlowdown = 1.1
)

// ledgerFigures runs a measurement of package ledger for a group.
func ledgerFigures(group string, measure func(context.Context, ledger.Rig) ([]ledger.Result, error)) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) (figures []figure, _ error) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		databases := map[string]*pgxpool.Pool{}
		newDatabase := func() (*pgxpool.Pool, error) {
			name := fmt.Sprint(e.pool.Config().ConnConfig.Database, "_", len(databases))
			pool, err := emptyDatabase(ctx, e.server, name)
			if err == nil {
				databases[name] = pool
			}
			return pool, err
		}
		results, err := measure(ctx, ledger.Rig{Slot: slot, Compare: compareLedgers, Database: newDatabase})
		for name, pool := range databases {
			pool.Close()
			err = errors.Join(err, execOnServer(context.WithoutCancel(ctx), e.server, "DROP DATABASE "+name+" WITH (FORCE)"))
		}
		for _, r := range results {
			figures = append(figures, newFigure(group, r.Name, "", r.Against, r.Bound, !r.AtMost, r.Rounds))
		}
		return figures, err
	}
}

func compareLedgers(title string, sides ...ledger.Side) ([][]float64, error) {
	var all []side
	for _, s := range sides {
		all = append(all, side{s.Name, s.Measure})
	}
	return compare(title, all...)
}

// buildsMeasure measures builds of the program teller.
type buildsMeasure func(ledger.Builds, context.Context, ledger.Rig) ([]ledger.Result, error)

// buildsFigures builds the program teller with this tree and with the latest release, and measures an entry of a group.
func buildsFigures(group string, measure buildsMeasure) func(context.Context, *env) ([]figure, error) {
	return ledgerFigures(group, func(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
		temp, err := os.MkdirTemp("", "daybook-release-")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(temp)
		own, released, err := buildTwice(ctx, "./ledger/teller", temp)
		if err != nil {
			return nil, err
		}
		builds := ledger.Builds{Own: []string{own}, Released: []string{released}, Release: release.Version, Events: *rebuildEvents}
		if *cpuProfile != "" {
			builds.Own = append(builds.Own, "-cpuprofile", *cpuProfile+".teller")
		}
		return measure(builds, ctx, rig)
	})
}

// buildTwice builds a program of this module into the directory temp, with this tree and with the latest release.
func buildTwice(ctx context.Context, program, temp string) (own, released string, _ error) {
	source := filepath.Join(temp, "source")
	if err := release.Extract(ctx, "..", release.Commit, source); err != nil {
		return "", "", err
	}
	// The release's module bench gets today's workloads.
	module := filepath.Join(source, "bench")
	for _, dir := range []string{"callers", "child", "contest", "deployments", "kit", "ledger", "memory", "peersagas", "sagaturns", "service", "statements"} {
		target := filepath.Join(module, dir)
		if err := errors.Join(os.RemoveAll(target), os.CopyFS(target, os.DirFS(dir))); err != nil {
			return "", "", err
		}
	}
	own = filepath.Join(temp, "own")
	released = filepath.Join(temp, "released")
	return own, released, errors.Join(buildProgram(ctx, ".", program, own), buildProgram(ctx, module, program, released, "release"))
}

func buildProgram(ctx context.Context, module, program, binary string, tags ...string) error {
	// With -trimpath, runs share the compiled packages of an extracted release.
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-tags="+strings.Join(tags, ","), "-o", binary, program)
	cmd.Dir = module
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s in %s: %w: %s", program, module, err, out)
	}
	return nil
}
