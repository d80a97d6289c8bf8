package report

import (
	"context"
	"errors"
	"os"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// HasExited reports whether p ran on this host, which no longer has its process ID. Otherwise a killed process counts as
// alive until its report expires. Containers that share a host name can make the result wrong, so only development
// databases rely on it.
func (p Process) HasExited() bool {
	host, err := os.Hostname()
	if err != nil || safetext.Clean(host) != p.Host {
		return false
	}
	process, err := os.FindProcess(p.PID)
	if err != nil { // on Windows
		return true
	}
	defer process.Release()
	return errors.Is(process.Signal(syscall.Signal(0)), os.ErrProcessDone)
}

// ReleaseExited does for the processes that [Process.HasExited] what a clean shutdown would have done: it frees their
// leases, and marks them as stopped. Fencing keeps the data right even if one is still running.
func ReleaseExited(ctx context.Context, tx pgx.Tx, schema string) error {
	processes, err := Read(ctx, tx, schema)
	if err != nil {
		return err
	}
	for _, p := range processes {
		if p.State == Stopped || !p.HasExited() {
			continue
		}
		for _, l := range p.Leases {
			if err := registry.Fence(ctx, tx, registry.Ref{Store: schema, Name: l.Consumer, Version: l.Version}); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, pgsql.Expand(`UPDATE {schema}.processes SET stopped = true, expires_at = least(expires_at, clock_timestamp()) WHERE id = $1`, schema), p.ID)
		if err != nil {
			return err
		}
	}
	return nil
}
