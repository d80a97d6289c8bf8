package main

import (
	"context"
	"os"

	"github.com/daybook-go/daybook/bench/deployments"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/internal/checks/release"
)

type deploymentMeasure func(context.Context, deployments.Rig) ([]ledger.Result, error)

// deploymentFigures runs a measurement of package deployments for a group. Its processes are copies of this program.
func deploymentFigures(group string, measure deploymentMeasure) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		return ledgerFigures(group, func(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
			full := deployments.Rig{Rig: rig, Own: self, Postmaster: e.server.PID(), Events: *rebuildEvents}
			if *cpuProfile != "" {
				full.Profile = *cpuProfile + ".deploy"
			}
			return measure(ctx, full)
		})(ctx, e)
	}
}

// withRelease builds the program deploy with this tree and with the latest release, and lets measure compare the builds.
func withRelease(measure deploymentMeasure) deploymentMeasure {
	return func(ctx context.Context, rig deployments.Rig) ([]ledger.Result, error) {
		temp, err := os.MkdirTemp("", "daybook-release-")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(temp)
		rig.Release = release.Version
		if rig.Own, rig.Released, err = buildTwice(ctx, "./deployments/deploy", temp); err != nil {
			return nil, err
		}
		return measure(ctx, rig)
	}
}
