package deployments

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/daybook-go/daybook/bench/ledger"
)

// MigrateNewExecutable times Migrate for executables that have never run, and whose ten views are unchanged. The store has
// ten times the events of the rig.
func MigrateNewExecutable(ctx context.Context, rig Rig) ([]ledger.Result, error) {
	h := TenViews.history(rig.Events)
	h.Length *= 10
	site, err := rig.newSite(ctx, rig.Own, TenViews, h)
	if err != nil {
		return nil, err
	}
	if _, err := site.deploy(ctx, order{}); err != nil {
		return nil, err
	}
	temp, err := os.MkdirTemp("", "daybook-executable-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	executable, err := os.ReadFile(rig.Own)
	if err != nil {
		return nil, err
	}
	site.program = filepath.Join(temp, "next")
	o := site.last
	o.OnlyMigrate = true
	seconds := func(u usage) float64 { return u.Elapsed.Seconds() }
	var times rounds
	_, err = rig.Compare("s", times.side("Daybook", seconds, func() (usage, error) {
		executable = append(executable, 0) // a byte at the end changes the checksum, and not the program
		if err := os.WriteFile(site.program, executable, 0o700); err != nil {
			return usage{}, err
		}
		return site.run(ctx, o)
	}))
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("seconds of Migrate for a new executable, ten unchanged views, %d events", h.size())
	return []ledger.Result{{Name: name, Bound: 10, AtMost: true, Rounds: times.each(seconds)}}, nil
}
